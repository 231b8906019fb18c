//! Accounts for the *unsaved* state: everything that a peer has applied since its last snapshot.
//!
//! Unsaved state has three costs: memory, disk space, and the *work* (processor time) that a
//! restart would have to repeat. Each peer measures these locally. They affect only the timing of
//! snapshots and of the applier, and never the result of a command, so peers need not agree on
//! them.
//!
//! A snapshot begins when the unsaved state uses a third of its memory limit, when it reaches its
//! disk limit, or after three seconds of work. A state machine without incremental snapshots gets
//! more time for work, in proportion to its size.
//!
//! A snapshot frees nothing until it is complete, so the applier is paced while one is written:
//! - The memory that is left under the limit becomes available to the applier gradually, in
//!   proportion to the snapshot's progress. If the applier could use it all at once, it would run
//!   at full speed and then block clients until the snapshot ends.
//! - Disk space becomes available in the same way, unless the disk is full or snapshots keep
//!   failing.
//! - With incremental snapshots, the applier also gets a budget of work that grows with the
//!   snapshot's progress. Exceeding that budget does not block the applier, but makes it pause for
//!   up to 50 ms between batches.

use std::time::{Duration, Instant};

/// An incremental snapshot begins once the applier has spent this much CPU time on entries since
/// the last snapshot.
pub(crate) const WORK_MAX: Duration = Duration::from_secs(3);

/// The additional work that is allowed while that snapshot is written.
const WORK_DURING_SNAPSHOT: Duration = Duration::from_millis(1500);

/// While a snapshot is written, the applier has a budget of CPU time. If it exceeds that budget, it
/// pauses after each batch for this many times the CPU time that the batch took.
const THROTTLE_PER_WORK: u32 = 3;
/// The longest such pause. It also delays reads that wait for unapplied entries.
const THROTTLE_MAX: Duration = Duration::from_millis(50);

/// The limits on a peer's unsaved and unapplied entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The memory for applied entries and for changes of the state.
    pub(crate) unsaved_bytes_max: u64,
    /// The memory for entries that are not applied yet.
    pub(crate) unapplied_bytes_max: u64,
    /// The size of the log at which a snapshot begins.
    pub(crate) log_bytes_max: u64,
    /// The disk space limit. A snapshot begins when the entries and state changes since the last
    /// snapshot reach this size. They may grow by the same amount again while that snapshot is
    /// written.
    pub(crate) disk_bytes_max: u64,
    /// The work at which a snapshot begins.
    pub(crate) work_max: Duration,
    /// Whether snapshots are incremental. Only then is the applier throttled if it uses too much
    /// CPU time while a snapshot is written.
    pub(crate) is_incremental: bool,
}

impl Default for Bounds {
    /// No bounds: those of a peer that takes no snapshots by itself.
    fn default() -> Self {
        Self {
            unsaved_bytes_max: u64::MAX,
            unapplied_bytes_max: u64::MAX,
            log_bytes_max: u64::MAX,
            disk_bytes_max: u64::MAX,
            work_max: Duration::MAX,
            is_incremental: false,
        }
    }
}

/// The cost of some applied entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// The memory that the entries themselves take.
    pub(crate) log_bytes: u64,
    /// The processor time that applying them took.
    pub(crate) work: Duration,
}

impl Cost {
    fn add(&mut self, other: Self) {
        self.log_bytes += other.log_bytes;
        self.work += other.work;
    }
}

/// The part of the unsaved state that the snapshot in progress covers.
#[derive(Clone, Copy, Debug, Default)]
struct Saving {
    cost: Cost,
    /// The memory of the entries and of the state together.
    bytes: u64,
    permille_written: u32,
}

/// The memory limits for the applier's next batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowance {
    /// The applier ends its batch once the state and the batch's entries take this much memory.
    pub(crate) bytes: u64,
    /// Whether the entries should be spilled to the disk first.
    pub(crate) spills: bool,
    /// A state machine that holds more than this should spill its large new values.
    pub(crate) state_bytes_max: u64,
}

/// The cost of everything that is applied but not yet in a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Unsaved {
    pub(crate) bounds: Bounds,
    /// The memory that the state machine holds for its changes, frozen ones included.
    state_bytes: u64,
    /// The cost of the entries that the snapshot in progress, if any, does not cover.
    recent: Cost,
    saving: Option<Saving>,

    /// How many of the next snapshots should begin without waiting for any limit to be reached,
    /// because they will free much disk space.
    freeing_snapshots: u32,
    /// The applier takes no entries before this moment.
    pub(crate) throttled_until: Option<Instant>,
}

impl Unsaved {
    /// Counts entries that were just applied, and the state machine's memory after them.
    pub(crate) fn add(&mut self, cost: Cost, state_bytes: u64, now: Instant) {
        self.recent.add(cost);
        self.state_bytes = state_bytes;

        let is_ahead =
            |saving: Saving| self.recent.work > WORK_DURING_SNAPSHOT * saving.allowed() / 1000;
        let must_throttle = self.bounds.is_incremental && self.saving.is_some_and(is_ahead);
        self.throttled_until =
            must_throttle.then(|| now + (cost.work * THROTTLE_PER_WORK).min(THROTTLE_MAX));
    }

    /// All memory that snapshots would free.
    fn bytes(&self) -> u64 {
        let saving = self.saving.unwrap_or_default();
        self.state_bytes.saturating_add(self.recent.log_bytes + saving.cost.log_bytes)
    }

    /// Requests this many `snapshots`, each to begin as soon as there is an applied entry for it to
    /// cover.
    pub(crate) fn request_early_snapshots(&mut self, snapshots: u32) {
        self.freeing_snapshots = self.freeing_snapshots.max(snapshots);
    }

    /// Whether a snapshot should begin.
    pub(crate) fn is_costly(&self) -> bool {
        self.bytes() > self.bounds.disk_bytes_max.min(self.bounds.unsaved_bytes_max / 3)
            || self.recent.work > self.bounds.work_max
            || self.freeing_snapshots > 0
    }

    /// Whether so much memory is used that a snapshot cannot be put off.
    pub(crate) fn is_urgent(&self) -> bool {
        self.bytes() > self.bounds.unsaved_bytes_max / 2
    }

    /// Whether the applier must wait for a snapshot.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= self.bytes_allowed()
    }

    /// Whether the unsaved state exceeds the disk space that it may use at this moment.
    pub(crate) fn outruns_disk(&self) -> bool {
        let bytes_max = self.bounds.disk_bytes_max;
        let allowed = self.saving.map_or(bytes_max.saturating_mul(2), |saving| {
            saving.bytes.saturating_add(bytes_max / 1000 * u64::from(saving.allowed()))
        });
        self.bytes() > allowed
    }

    /// The most memory that may be used at this moment.
    fn bytes_allowed(&self) -> u64 {
        let Some(saving) = self.saving else { return self.bounds.unsaved_bytes_max };
        let room = self.headroom_during(saving) / 1000 * u64::from(saving.allowed());
        saving.bytes.saturating_add(room).min(self.bounds.unsaved_bytes_max)
    }

    /// The memory that is available for entries which are applied while the snapshot `saving` is
    /// written. It is at most half of the limit. Those entries stay in memory until the following
    /// snapshot completes, and memory must be left for the entries that are applied during that
    /// one.
    fn headroom_during(&self, saving: Saving) -> u64 {
        let bytes_max = self.bounds.unsaved_bytes_max;
        bytes_max.saturating_sub(saving.bytes).min(bytes_max / 2)
    }

    /// The memory use at which the applier begins to spill entries, that is, to move them to
    /// temporary files. It is well below the level at which the applier would have to wait for a
    /// snapshot.
    fn spills_at(&self) -> u64 {
        match self.saving {
            Some(saving) => saving.bytes.saturating_add(self.headroom_during(saving) / 8),
            None => self.bounds.unsaved_bytes_max / 3,
        }
    }

    pub(crate) fn allowance(&self) -> Allowance {
        let log_bytes = self.bytes() - self.state_bytes;
        let spills = self.bytes() > self.spills_at();
        let bytes = if spills { self.bytes_allowed() } else { self.spills_at() };

        // While no snapshot is being written, values are spilled only at a higher threshold than
        // the one that starts a snapshot. A value that is spilled just before a snapshot begins
        // would be written to disk twice for no benefit.
        let spills_values_at = if self.saving.is_some() {
            self.spills_at()
        } else {
            self.bounds.unsaved_bytes_max / 2
        };
        Allowance {
            bytes: bytes.saturating_sub(log_bytes),
            spills,
            state_bytes_max: spills_values_at.saturating_sub(log_bytes),
        }
    }

    /// The fraction of the current snapshot that should be written by now, in thousandths. If the
    /// snapshot keeps to this schedule, the applier neither has to spill entries to disk nor is
    /// throttled.
    pub(crate) fn permille_due(&self) -> u32 {
        let Some(saving) = self.saving else { return 0 };
        let recent_bytes = self.bytes().saturating_sub(saving.bytes);
        let by_memory = match self.spills_at() - saving.bytes {
            0 => u32::MAX,
            room => permille(recent_bytes, room),
        };

        let micros = |time: Duration| time.as_micros() as u64;
        let work = if self.bounds.is_incremental { micros(self.recent.work) } else { 0 };
        let by_disk = permille(recent_bytes, self.bounds.disk_bytes_max / 2);
        by_memory.max(by_disk).max(permille(work, micros(WORK_DURING_SNAPSHOT) * 2 / 3))
    }

    /// Records that a snapshot of everything so far has begun.
    pub(crate) fn begin_saving(&mut self) {
        self.freeing_snapshots = self.freeing_snapshots.saturating_sub(1);
        let bytes = self.bytes();
        let cost = std::mem::take(&mut self.recent);
        self.saving = Some(Saving { cost, bytes, permille_written: 0 });
    }

    /// Records how much of the snapshot is written, in thousandths.
    pub(crate) fn set_progress(&mut self, permille_written: u32) {
        if let Some(saving) = &mut self.saving {
            saving.permille_written = permille_written.min(1000);
        }
    }

    /// Records that the snapshot has freed what it covers.
    pub(crate) fn saved(&mut self) {
        let Some(saving) = self.saving.take() else { return };
        self.state_bytes = self.state_bytes.saturating_sub(saving.bytes - saving.cost.log_bytes);
        self.throttled_until = None;
    }

    /// Records that the snapshot has failed, so that the next one must cover its entries too.
    pub(crate) fn not_saved(&mut self) {
        self.recent.add(self.saving.take().unwrap_or_default().cost);
    }

    /// Records that a leader's snapshot has replaced the state.
    pub(crate) fn restored(&mut self) {
        *self = Self { bounds: self.bounds, ..Self::default() };
    }
}

impl Saving {
    /// The fraction of its memory, disk and CPU budgets for this snapshot that the applier may have
    /// used by now, in thousandths. A quarter is available from the start, and the rest becomes
    /// available in proportion to the snapshot's progress.
    fn allowed(self) -> u32 {
        250 + self.permille_written * 3 / 4
    }
}

/// How many thousandths `part` is of `whole`.
pub(crate) fn permille(part: u64, whole: u64) -> u32 {
    let permille = u128::from(part) * 1000 / u128::from(whole.max(1));
    u32::try_from(permille).unwrap_or(u32::MAX)
}
