//! When a peer campaigns: a random time after it last heard from its leader (section 5.2).
//!
//! Two cases shorten the wait. Campaigning too early is harmless in both, because voters that still
//! hear from a leader refuse the pre-vote.
//!
//! **At start-up**, a peer uses a short timeout until it hears from a leader or a candidate, or
//! campaigns itself. If the cluster has a leader, its heartbeat arrives within the short timeout.
//! If the whole cluster has restarted, there is no leader, and a normal timeout would only delay
//! the election.
//!
//! **When the leader's process dies**, the operating system closes its connections, and the
//! followers notice at once. They wait for one or two heartbeat intervals (100 ms at most), in case
//! the leader only lost a connection.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::{Duration, Instant};

use oarlock_sync::random::SplitMix64;

use crate::mistake;
use crate::options::Options;
use crate::types::PeerId;

/// The start-up phase, in which a peer uses a short election timeout, lasts at most this many times
/// the maximum election timeout. The phase is that long because other peers may need more time to
/// load their logs.
const START_UP_TIMEOUTS: u32 = 10;

/// The longest wait after the leader's connection has closed, however rare heartbeats are.
const AFTER_HANG_UP_MAX: Duration = Duration::from_millis(100);

/// A large message that has been arriving from the leader's node since this peer last heard from
/// the leader. Heartbeats may be queued behind it, so it postpones the election.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IncomingTransfer {
    /// When the leader's node queued the first of the arriving bytes, on the sender's clock for
    /// that connection.
    pub(crate) first_sent_at: Duration,
    /// When the arrival of more bytes last postponed the election.
    pub(crate) progress_at: Instant,
}

/// The election timer of one peer.
#[derive(Debug)]
pub(crate) struct ElectionTimer {
    pub(crate) random: SplitMix64,
    /// The random timeout drawn at the last change of role or leader.
    pub(crate) timeout: Duration,
    pub(crate) deadline: Instant,
    /// The end of the start-up phase; `None` once the peer has heard from a leader or a candidate.
    pub(crate) start_up_until: Option<Instant>,
    /// When this peer last heard from the leader of the current term.
    pub(crate) heard_from_leader: Option<Instant>,
    pub(crate) transfer: Option<IncomingTransfer>,
    /// The election thread has a round of vote requests to send.
    pub(crate) round_to_send: bool,
}

impl ElectionTimer {
    /// The timer of a peer that starts now.
    pub(crate) fn start(me: PeerId, options: &Options, now: Instant) -> Self {
        let start_up_duration = *options.election_timeout.end() * START_UP_TIMEOUTS;
        let mut timer = Self {
            random: generator(options.seed, me),
            timeout: Duration::ZERO,
            deadline: now,
            start_up_until: options.quick_first_election.then(|| now + start_up_duration),
            heard_from_leader: None,
            transfer: None,
            round_to_send: false,
        };
        timer.draw(options, true, now);
        timer
    }

    /// Draws and starts a new random timeout.
    pub(crate) fn draw(&mut self, options: &Options, has_room: bool, now: Instant) {
        let mut shortest = *options.election_timeout.start();
        let mut longest = *options.election_timeout.end();
        if self.start_up_until.is_some_and(|until| now < until) && !mistake!(SameTimeouts) {
            shortest = options.heartbeat_interval.max(shortest / 5);
            longest = shortest.max(longest * 3 / 10);
        }

        let jitter = random_duration(&mut self.random, longest.saturating_sub(shortest));
        self.timeout = if mistake!(SameTimeouts) { shortest } else { shortest + jitter };
        if !has_room {
            // Let peers with room on their disks campaign twice before this one does.
            self.timeout += *options.election_timeout.end() * 2;
        }
        self.deadline = now + self.timeout;
    }

    /// Restarts the timeout. The short start-up timeout is replaced by a normal one.
    pub(crate) fn postpone(&mut self, options: &Options, has_room: bool, now: Instant) {
        if self.start_up_until.take().is_some() {
            return self.draw(options, has_room, now);
        }
        self.deadline = now + self.timeout;
    }

    /// Records a message from the leader of the current term.
    pub(crate) fn hear_leader(&mut self, now: Instant) {
        self.heard_from_leader = Some(now);
        self.transfer = None;
    }

    /// Forgets the last contact with the leader, which no longer leads.
    pub(crate) fn forget_leader(&mut self) {
        self.heard_from_leader = None;
        self.transfer = None;
    }

    /// Whether this peer has heard from the current leader within the shortest timeout.
    pub(crate) fn hears_leader(&self, options: &Options, now: Instant) -> bool {
        self.heard_from_leader.is_some_and(|at| now < at + *options.election_timeout.start())
    }

    /// Shortens the timeout because the leader's connection has closed. Returns whether the
    /// deadline is now earlier.
    pub(crate) fn on_hang_up(&mut self, heartbeat_interval: Duration, now: Instant) -> bool {
        self.forget_leader();
        let wait = heartbeat_interval.min(AFTER_HANG_UP_MAX / 2);
        let soon = now + wait + random_duration(&mut self.random, wait);
        let is_earlier = soon < self.deadline;
        self.deadline = self.deadline.min(soon);
        is_earlier
    }
}

/// A generator that differs for each peer. Seed 0 takes a seed from the operating system.
fn generator(seed: u64, peer: PeerId) -> SplitMix64 {
    let seed = if seed == 0 { RandomState::new().build_hasher().finish() } else { seed };
    SplitMix64::new(seed ^ peer.0.wrapping_mul(SplitMix64::INCREMENT))
}

/// A uniformly random duration from zero to `limit`, both included.
fn random_duration(random: &mut SplitMix64, limit: Duration) -> Duration {
    let limit_ns = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX - 1);
    Duration::from_nanos(random.below(limit_ns + 1))
}

#[cfg(test)]
mod tests;
