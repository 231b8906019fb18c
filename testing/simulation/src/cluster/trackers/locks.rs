//! Checks the expiry of locks with a TTL against the simulation's true time (invariant 44).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oarlock_kvserver::{Answer, ClientId, KvMachine, Op};
use oarlock_raft::{Index, PeerId};

use crate::engine::invariant::{Checks, Invariant};

/// The client that takes the locks. Its requests are identified by their sequence numbers.
pub(crate) const LOCK_CLIENT: ClientId = ClientId { born: 0, nonce: 1 };
pub(crate) const LOCK_KEYS: [&str; 2] = ["lock0", "lock1"];
/// The longest time to live of a lock.
pub(crate) const TTL_MAX: Duration = Duration::from_secs(2);
/// Covers the rounding of timestamps to microseconds.
const ROUNDING: Duration = Duration::from_millis(1);

pub(crate) fn read_all_locks() -> [Op; LOCK_KEYS.len()] {
    LOCK_KEYS.map(|key| Op::Get { key: key.as_bytes().to_vec().into() })
}

/// The replicated clock and the locks of a state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LockState {
    clock_millis: u64,
    unix_time: Duration,
    /// For each lock, the request that holds it.
    holders: [Option<u64>; LOCK_KEYS.len()],
}

impl LockState {
    pub(crate) fn of(machine: &KvMachine) -> Self {
        let answers = machine.read(&read_all_locks());
        let holders = std::array::from_fn(|lock| match &answers[lock] {
            Answer::Bytes(value) => Some(String::from_utf8_lossy(value).parse().expect("a number")),
            _ => None,
        });
        let timing = machine.timing();
        let unix_time = Duration::from_micros(timing.clock.unix_micros());
        Self { clock_millis: timing.millis(), unix_time, holders }
    }
}

#[derive(Debug, Default)]
pub(crate) struct LockTracker {
    /// For each request that takes a lock, the earliest time at which the lock may expire.
    earliest_expiry: BTreeMap<u64, Instant>,
    /// For each request that releases a lock, the request that acquired that lock. Both are identified by their
    /// sequence numbers.
    releases: BTreeMap<u64, u64>,
    /// The locks after each applied command.
    states: BTreeMap<Index, LockState>,
    /// For each node, the maximum amount by which its wall clock has been ahead.
    highest_skews: BTreeMap<PeerId, Duration>,
    /// The maximum amount by which a leader's wall clock has been ahead while that leader was the only member. Such a
    /// leader has no other clock to compare with.
    highest_lone_skew: Duration,
    pub(crate) expired_count: u64,
    pub(crate) released_count: u64,
}

impl LockTracker {
    pub(crate) fn next_seq(&self) -> u64 {
        (self.earliest_expiry.len() + self.releases.len() + 1) as u64
    }

    pub(crate) fn expect_acquire(&mut self, seq: u64, earliest_expiry: Instant) {
        self.earliest_expiry.insert(seq, earliest_expiry);
    }

    pub(crate) fn expect_release(&mut self, seq: u64, holder: u64) {
        self.releases.insert(seq, holder);
    }

    pub(crate) fn note_skew(&mut self, node: PeerId, skew: Duration) {
        let highest = self.highest_skews.entry(node).or_default();
        *highest = skew.max(*highest);
    }

    pub(crate) fn note_lone_skew(&mut self, skew: Duration) {
        self.highest_lone_skew = skew.max(self.highest_lone_skew);
    }

    /// Checks that a single wrong wall clock cannot move the replicated Unix time forward, which would make keys with
    /// an absolute expiry time expire early. If the time in `state` is ahead of `true_time`, at least two nodes' wall
    /// clocks must have been that far ahead. The exception is the clock of a leader that was the only member.
    pub(crate) fn check_unix_time(
        &self,
        state: LockState,
        true_time: Duration,
        checks: &mut Checks,
    ) {
        let ahead = state.unix_time.saturating_sub(true_time + ROUNDING);
        let witnesses = self.highest_skews.values().filter(|skew| **skew >= ahead).count();
        let holds = witnesses >= 2 || ahead <= self.highest_lone_skew;
        checks.require(Invariant::NeverEarlyNeverBack, holds, || {
            format!("Unix time is {ahead:?} ahead, and the clocks only {:?}", self.highest_skews)
        });
    }

    pub(crate) fn holder(&self, lock: usize) -> Option<u64> {
        self.latest().holders[lock]
    }

    pub(crate) fn are_all_free(&self) -> bool {
        self.latest().holders.iter().all(Option::is_none)
    }

    fn latest(&self) -> LockState {
        self.states.last_key_value().map_or_default(|(_, state)| *state)
    }

    /// Checks a peer's locks `after` it has applied the command at `index`. `seq` is the command's
    /// sequence number if the command is a request about a lock.
    pub(crate) fn check_applied(
        &mut self,
        index: Index,
        seq: Option<u64>,
        after: LockState,
        now: Instant,
        checks: &mut Checks,
    ) {
        let before = self.latest();
        let mut require = |holds, problem| {
            checks.require(Invariant::NeverEarlyNeverBack, holds, || {
                format!("at index {index} {problem}: {after:?}; the latest state was {before:?}")
            });
        };
        if let Some(at_another_peer) = self.states.insert(index, after) {
            return require(at_another_peer == after, "two peers differ");
        }

        require(before.clock_millis <= after.clock_millis, "the clock goes back");
        for (old_holder, new_holder) in before.holders.into_iter().zip(after.holders) {
            if old_holder == new_holder {
                continue;
            }
            require(new_holder.is_none() || new_holder == seq, "a lock reappears");

            let Some(old_holder) = old_holder else { continue };
            if seq.and_then(|seq| self.releases.get(&seq)) == Some(&old_holder) {
                self.released_count += 1;
            } else {
                require(now >= self.earliest_expiry[&old_holder], "a lock expires early");
                self.expired_count += 1;
            }
        }
    }
}
