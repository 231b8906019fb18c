//! When a peer campaigns: a random time after it last heard from its leader (section 5.2).
//!
//! A peer that has just started, and has heard of no leader and no candidate, does not wait for long. A leader that lives speaks
//! within a heartbeat or two; if all peers were gone at once, there is none to wait for. Should the peer ask too early, voters that
//! hear a leader refuse its pre-vote, and nothing is disturbed. After a candidacy, its own or one it votes for, it waits the usual time.
//!
//! When a process dies, the system closes its connections, and the peers it spoke to hear of it at once. They wait a heartbeat or two,
//! 100 ms at most, for a leader that only lost a connection. Should that be too short, peers that still hear the leader refuse
//! the pre-vote.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::{Duration, Instant};

use crate::mistake;
use crate::options::Options;
use crate::types::PeerId;

/// For so many of the longest time-outs a peer that hears of no other counts as one that has just started: the others
/// may have more to read before they are there.
const STARTS_FOR: u32 = 10;

/// Where heartbeats are rare, clients are not to wait for them when a leader's process has died.
const AFTER_HANG_UP_MAX: Duration = Duration::from_millis(100);

/// The election timer of one peer.
#[derive(Debug)]
pub(crate) struct ElectionTimer {
    rng: Rng,
    /// The random time-out of this stint as follower or candidate.
    pub(crate) timeout: Duration,
    pub(crate) deadline: Instant,
    /// Until then this peer counts as one that has just started, unless it hears of a leader or a candidate.
    pub(crate) starts_until: Option<Instant>,
    /// When this peer last heard from the leader of the current term.
    pub(crate) heard_from_leader: Option<Instant>,
    /// The election thread has a round of vote requests to send.
    pub(crate) round_to_send: bool,
}

impl ElectionTimer {
    /// The timer of a peer that starts now.
    pub(crate) fn start(me: PeerId, options: &Options, now: Instant) -> Self {
        let starts_for = *options.election_timeout.end() * STARTS_FOR;
        let mut timer = Self {
            rng: Rng::new(options.seed, me),
            timeout: Duration::ZERO,
            deadline: now,
            starts_until: options.quick_first_election.then(|| now + starts_for),
            heard_from_leader: None,
            round_to_send: false,
        };
        timer.draw(options, true, now);
        timer
    }

    /// Draws a new random time-out, as every change of role or leader does, and starts it.
    pub(crate) fn draw(&mut self, options: &Options, has_room: bool, now: Instant) {
        let (mut shortest, mut longest) =
            (*options.election_timeout.start(), *options.election_timeout.end());
        if self.starts_until.is_some_and(|until| now < until) && !mistake!(SameTimeouts) {
            shortest = options.heartbeat_interval.max(shortest / 5);
            longest = shortest.max(longest * 3 / 10);
        }
        let chance = self.rng.below(longest.saturating_sub(shortest));
        self.timeout = if mistake!(SameTimeouts) { shortest } else { shortest + chance };
        if !has_room {
            // Peers whose disks have room come first: they have campaigned twice before this one does, even if they have not
            // just started.
            self.timeout += *options.election_timeout.end() * 2;
        }
        self.deadline = now + self.timeout;
    }

    /// Starts the same time-out again, or a usual one if it was the short one of a start.
    pub(crate) fn postpone(&mut self, options: &Options, has_room: bool, now: Instant) {
        if self.starts_until.take().is_some() {
            return self.draw(options, has_room, now);
        }
        self.deadline = now + self.timeout;
    }

    /// The leader that was heard leads no longer.
    pub(crate) fn forget_leader(&mut self) {
        self.heard_from_leader = None;
    }

    /// Whether the leader of the current term showed itself within the shortest time-out.
    pub(crate) fn hears_leader(&self, options: &Options, now: Instant) -> bool {
        self.heard_from_leader.is_some_and(|at| now < at + *options.election_timeout.start())
    }

    /// The leader's connection has ended. Returns whether this peer campaigns earlier for that.
    pub(crate) fn on_hang_up(&mut self, heartbeat_interval: Duration, now: Instant) -> bool {
        self.forget_leader();
        let wait = heartbeat_interval.min(AFTER_HANG_UP_MAX / 2);
        let soon = now + wait + self.rng.below(wait);
        let is_earlier = soon < self.deadline;
        self.deadline = self.deadline.min(soon);
        is_earlier
    }
}

/// The random source of time-outs: a SplitMix64 generator (Steele, Lea and Flood, 2014), so that a seed means the same run in every
/// version.
#[derive(Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    /// A generator from `seed`, different for each peer; seed 0 takes one from the system.
    pub(crate) fn new(seed: u64, peer: PeerId) -> Self {
        let seed = if seed == 0 { RandomState::new().build_hasher().finish() } else { seed };
        Self(seed ^ peer.0.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// The next 64 bits.
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A uniform duration up to `limit`, both ends included, in nanoseconds.
    pub(crate) fn below(&mut self, limit: Duration) -> Duration {
        let limit_ns = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX - 1);
        Duration::from_nanos(self.next() % (limit_ns + 1))
    }
}

#[cfg(test)]
mod tests;
