//! The numbers that the state machine publishes for `INFO` and `oarlock status`.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use oarlock_keyspace::tree::totals::Totals;
use oarlock_keyspace::{DATABASES, Keyspace, Level, Settings};
use parking_lot::Mutex;

use super::back_pressure::BackPressure;

/// Numbers about the state, which other threads can read without asking the state machine.
///
/// The machine updates them after each entry, except while it replays the log after a restart. They describe this
/// replica a moment ago, and may lag behind the leader, so use them only for display.
#[derive(Debug, Default)]
pub struct Gauges {
    /// How many keys there are.
    pub keys: AtomicU64,
    /// The sum of the lengths of all keys and values.
    pub data_bytes: AtomicU64,
    /// How many clients have a session.
    pub sessions: AtomicU64,
}

impl Gauges {
    pub(super) fn set_data(&self, totals: &Totals) {
        self.keys.store(totals.sum(0..DATABASES).records, Ordering::Relaxed);
        self.data_bytes.store(totals.data_bytes(), Ordering::Relaxed);
    }

    pub(super) fn set_sessions(&self, count: usize) {
        self.sessions.store(count as u64, Ordering::Relaxed);
    }
}

/// The feature level of this replica's state. It never decreases, and the leader's level is at least as high.
#[derive(Debug, Default)]
pub(crate) struct PublishedLevel(AtomicU32);

impl PublishedLevel {
    pub(crate) fn get(&self) -> Level {
        Level::new(self.0.load(Ordering::Acquire))
    }

    pub(super) fn set(&self, level: Level) {
        self.0.store(level.number(), Ordering::Release);
    }
}

/// The values from this replica's state that other threads read without waiting for the applier. A leader uses them to
/// decide when to append maintenance entries, such as a key eviction or a new disk limit.
#[derive(Debug, Default)]
pub(crate) struct PublishedMaintenance {
    state_bytes: AtomicU64,
    /// The size of the dead records in this replica's snapshot.
    pub(crate) waste_bytes: AtomicU64,
    /// The disk limit plus one, or 0 if there is no limit.
    disk_limit: AtomicU64,
    /// Whether the current feature level has the larger reserve. The reserve is space above the disk limit that lets
    /// queue consumers keep working, and the larger one lets the data exceed the limit by 50%.
    pub(crate) has_wide_reserve: AtomicBool,
    has_pieces: AtomicBool,
    needs_eviction: AtomicBool,
    is_expiry_paused: AtomicBool,
    pub(crate) back_pressure: BackPressure,
}

impl PublishedMaintenance {
    pub(crate) fn state_bytes(&self) -> u64 {
        self.state_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn disk_limit(&self) -> Option<u64> {
        self.disk_limit.load(Ordering::Relaxed).checked_sub(1)
    }

    /// Whether a request of this size would take the state above the disk limit. The disk space above that limit must
    /// stay free, because deleting data also needs space.
    pub(crate) fn lacks_room_for(&self, bytes: u64) -> bool {
        self.disk_limit().is_some_and(|limit| self.state_bytes() + bytes > limit)
    }

    /// Whether the state holds pieces of a large request that was split across several log entries.
    pub(crate) fn has_pieces(&self) -> bool {
        self.has_pieces.load(Ordering::Relaxed)
    }

    pub(crate) fn needs_eviction(&self) -> bool {
        self.needs_eviction.load(Ordering::Relaxed)
    }

    pub(crate) fn is_expiry_paused(&self) -> bool {
        self.is_expiry_paused.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, keyspace: &Keyspace) {
        let limit = keyspace.disk_limit().map_or(0, |limit| limit.saturating_add(1));
        self.disk_limit.store(limit, Ordering::Relaxed);
        self.has_wide_reserve.store(keyspace.has_wide_reserve(), Ordering::Relaxed);
        self.state_bytes.store(keyspace.state_bytes(), Ordering::Relaxed);
        self.is_expiry_paused.store(keyspace.is_expiry_paused(), Ordering::Relaxed);
        self.has_pieces.store(keyspace.has_pieces(), Ordering::Relaxed);

        let size_above_limit = keyspace.size_above_limit();
        if size_above_limit.is_some() || self.needs_eviction() {
            self.needs_eviction.store(size_above_limit.is_some(), Ordering::Relaxed);
            self.back_pressure.update(size_above_limit);
        }
    }
}

/// The settings of this peer's state.
#[derive(Debug)]
pub(crate) struct PublishedSettings {
    all: Mutex<Settings>,
    /// A copy of the slow log threshold, which the front end reads for each request without the lock. `u64::MAX` means
    /// that the slow log is off.
    slow_log_micros: AtomicU64,
    /// The version of the settings: the number of times they have changed. The front end reads it for each command, so
    /// it is available without the lock.
    changes: AtomicU64,
}

impl Default for PublishedSettings {
    fn default() -> Self {
        let all = Settings::default();
        Self {
            slow_log_micros: slow_log_micros(&all).into(),
            changes: 0.into(),
            all: Mutex::new(all),
        }
    }
}

impl PublishedSettings {
    pub(crate) fn get(&self) -> Settings {
        self.all.lock().clone()
    }

    pub(crate) fn is_reserve_user(&self, name: &str) -> bool {
        self.all.lock().is_reserve_user(name)
    }

    pub(crate) fn slow_log_threshold(&self) -> Option<Duration> {
        let micros = self.slow_log_micros.load(Ordering::Relaxed);
        (micros != u64::MAX).then(|| Duration::from_micros(micros))
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub(super) fn set(&self, settings: &Settings) {
        if settings.changes() != self.changes() {
            self.all.lock().clone_from(settings);
            self.changes.store(settings.changes(), Ordering::Release);
            self.slow_log_micros.store(slow_log_micros(settings), Ordering::Relaxed);
        }
    }
}

fn slow_log_micros(settings: &Settings) -> u64 {
    settings.slow_log_threshold().map_or(u64::MAX, |threshold| threshold.as_micros() as u64)
}
