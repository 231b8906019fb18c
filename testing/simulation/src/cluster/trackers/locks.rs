//! What becomes of locks with a time to live, by the world's true time. Invariant 44.

use std::collections::BTreeMap;
use std::time::Instant;

use oarlock_kvserver::{Answer, KvMachine, Op};
use oarlock_raft::Index;

use crate::checks::invariant::{Checks, Invariant};

pub(crate) const LOCK_KEYS: [&str; 2] = ["lock0", "lock1"];

/// Reads all locks.
pub(crate) fn lock_reads() -> [Op; LOCK_KEYS.len()] {
    LOCK_KEYS.map(|key| Op::Get { key: key.as_bytes().to_vec().into() })
}

/// The clock of a state, and which request holds each of its locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Locks {
    millis: u64,
    holders: [Option<u64>; LOCK_KEYS.len()],
}

impl Locks {
    pub(crate) fn of(machine: &KvMachine) -> Self {
        let answers = machine.read(&lock_reads());
        let holders = std::array::from_fn(|lock| match &answers[lock] {
            Answer::Bytes(value) => Some(String::from_utf8_lossy(value).parse().expect("a number")),
            _ => None,
        });
        Self { millis: machine.timing().millis(), holders }
    }
}

/// The requests about locks, by their numbers, and the locks behind each entry.
#[derive(Debug, Default)]
pub(crate) struct LockBook {
    /// When the lock that a request takes may expire at the earliest.
    lives_until: BTreeMap<u64, Instant>,
    /// The holder whose lock a request releases.
    released: BTreeMap<u64, u64>,
    states: BTreeMap<Index, Locks>,
    pub(crate) expired: u64,
    pub(crate) released_by_script: u64,
}

impl LockBook {
    pub(crate) fn next_request(&self) -> u64 {
        (self.lives_until.len() + self.released.len() + 1) as u64
    }

    pub(crate) fn acquires(&mut self, request: u64, lives_until: Instant) {
        self.lives_until.insert(request, lives_until);
    }

    pub(crate) fn releases(&mut self, request: u64, holder: u64) {
        self.released.insert(request, holder);
    }

    pub(crate) fn holder(&self, lock: usize) -> Option<u64> {
        self.latest().holders[lock]
    }

    pub(crate) fn are_all_free(&self) -> bool {
        self.latest().holders.iter().all(Option::is_none)
    }

    fn latest(&self) -> Locks {
        self.states.last_key_value().map(|(_, locks)| *locks).unwrap_or_default()
    }

    /// A peer has applied the entry at `index`, which may be a `request` about a lock.
    pub(crate) fn applied(
        &mut self,
        (index, request): (Index, Option<u64>),
        after: Locks,
        now: Instant,
        checks: &mut Checks,
    ) {
        let before = self.latest();
        let mut require = |holds, what| {
            checks.require(Invariant::NeverEarlyNeverBack, holds, || {
                format!("at {index} {what}: {after:?}, the latest being {before:?}")
            });
        };
        if let Some(elsewhere) = self.states.insert(index, after) {
            return require(elsewhere == after, "two peers differ");
        }
        require(before.millis <= after.millis, "the clock goes back");
        for (old, new) in
            before.holders.into_iter().zip(after.holders).filter(|(old, new)| old != new)
        {
            require(new.is_none() || new == request, "a lock is back");
            let Some(old) = old else { continue };
            if request.and_then(|request| self.released.get(&request)) == Some(&old) {
                self.released_by_script += 1;
            } else {
                require(now >= self.lives_until[&old], "a lock expires early");
                self.expired += 1;
            }
        }
    }
}
