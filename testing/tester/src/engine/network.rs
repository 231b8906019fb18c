//! The simulated network. It loses, duplicates, delays and reorders messages, and its links can be cut.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use oarlock_raft::PeerId;
use oarlock_sync::random::SplitMix64;

use super::random::{Draw, micros, millis};

/// No message of a faulty network is faster than this.
const DELAY_MIN: Duration = micros(50);

/// The network's fault rates and delays.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    pub lost_permille: u64,
    pub duplicated_permille: u64,
    pub slow_permille: u64,
    /// The longest delay of a slow message.
    pub slow_delay_max: Duration,
    /// The longest delay of any other message.
    pub delay_max: Duration,
    /// The delay of every message while faults are suspended or over.
    pub calm_delay: Range<Duration>,
}

impl Default for NetworkConfig {
    /// A local network without faults.
    fn default() -> Self {
        Self {
            lost_permille: 0,
            duplicated_permille: 0,
            slow_permille: 0,
            slow_delay_max: millis(2),
            delay_max: millis(2),
            calm_delay: DELAY_MIN..millis(2),
        }
    }
}

/// One direction between two nodes: sender and receiver.
type Link = (PeerId, PeerId);

/// Decides the fate of each message. The messages themselves wait in the event queue.
pub struct Network {
    config: NetworkConfig,
    cut: BTreeSet<Link>,
    /// When the latest ordered message arrives on each link.
    last_arrival: BTreeMap<Link, Instant>,
}

impl Network {
    pub fn new(config: NetworkConfig) -> Self {
        Self { config, cut: BTreeSet::new(), last_arrival: BTreeMap::new() }
    }

    /// Loses every message that `from` sends to `to` from now on.
    pub fn cut(&mut self, from: PeerId, to: PeerId) {
        self.cut.insert((from, to));
    }

    pub fn cut_both_ways(&mut self, one: PeerId, other: PeerId) {
        self.cut(one, other);
        self.cut(other, one);
    }

    pub fn reconnect_all(&mut self) {
        self.cut.clear();
    }

    pub fn is_cut(&self, from: PeerId, to: PeerId) -> bool {
        self.cut.contains(&(from, to))
    }

    pub fn draw_copies(&self, is_calm: bool, random: &mut SplitMix64) -> u64 {
        if is_calm {
            1
        } else if random.permille(self.config.lost_permille) {
            0
        } else if random.permille(self.config.duplicated_permille) {
            2
        } else {
            1
        }
    }

    pub fn draw_delay(&self, is_calm: bool, random: &mut SplitMix64) -> Duration {
        let delays = if is_calm {
            self.config.calm_delay.clone()
        } else if random.permille(self.config.slow_permille) {
            DELAY_MIN..self.config.slow_delay_max
        } else {
            DELAY_MIN..self.config.delay_max
        };
        random.duration(delays)
    }

    /// Postpones `arrival` so that the message does not overtake an earlier one on its link.
    pub fn keep_order(&mut self, from: PeerId, to: PeerId, arrival: Instant) -> Instant {
        let last = self.last_arrival.entry((from, to)).or_insert(arrival);
        *last = arrival.max(*last);
        *last
    }
}
