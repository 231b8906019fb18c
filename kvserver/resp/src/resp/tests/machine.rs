//! A minimal state machine around a keyspace, with a clock, expiry and listeners. It has no sessions and no log.

use std::time::Duration;

use oarlock_keyspace::clock::{Clock, Reading, Timestamp};
use oarlock_keyspace::{Answers, Batch, Database, Keyspace, Level, Op, execute_in_batch};

use crate::KeyCounts;
use crate::listeners::audience::Audience;

/// The wall time at which each test begins, in microseconds.
const START_MICROS: i64 = 2_000_000_000_000_000;

/// An entry removes this many expired keys, and one more for each of its operations.
const SWEPT_KEYS: usize = 512;

pub(super) struct TestMachine {
    pub(super) keyspace: Keyspace,
    pub(super) audience: Audience,
}

impl Default for TestMachine {
    fn default() -> Self {
        let mut keyspace = Keyspace::default();
        keyspace.raise_level(Level::HIGHEST);
        keyspace.activity.is_on = true;
        Self { keyspace, audience: Audience::default() }
    }
}

impl TestMachine {
    pub(super) fn key_counts(&self) -> KeyCounts {
        let mut counts = KeyCounts::default();
        counts.set_data(self.keyspace.tree.counted());
        counts
    }

    /// Answers the reads in `list`, once so much time has `passed`.
    pub(super) fn read(&self, list: &[Op], passed: Duration) -> Answers {
        let (ops, batch) = Batch::split(list);
        execute_in_batch(Database::reading(&self.keyspace, self.clock_after(passed)), ops, batch)
    }

    /// Executes `list` as the entry at `index`, once so much time has `passed`.
    pub(super) fn apply(&mut self, index: u64, list: &[Op], passed: Duration) -> Answers {
        self.keyspace.clock = self.clock_after(passed);
        let Self { keyspace, audience } = self;
        audience.begin_entry(keyspace, None);
        keyspace.sweep(SWEPT_KEYS + list.len());
        keyspace.return_expired_leases(index, SWEPT_KEYS);
        keyspace.sweep_fields(index);

        let (ops, batch) = Batch::split(list);
        let answers = execute_in_batch(Database::writing(keyspace, index, None), ops, batch);
        audience.report(keyspace);
        keyspace.fit_usage();
        audience.report_settings(keyspace.settings());
        audience.end_entry(keyspace, index);
        answers
    }

    fn clock_after(&self, passed: Duration) -> Clock {
        let monotonic = i64::try_from(passed.as_micros()).unwrap();
        let wall = START_MICROS + monotonic;
        let timestamp =
            Timestamp { term: 1, monotonic, last: Reading::default(), wall, wall_error: 0 };
        self.keyspace.clock.after(&timestamp).unwrap()
    }
}
