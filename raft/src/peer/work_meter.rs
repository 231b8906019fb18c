//! Measures the applier's *work*: the time that it spends applying entries. A restart has to apply
//! the entries after the last snapshot again, so their work is an estimate of the restart time.
//!
//! Work is measured in CPU time. On an overloaded machine, elapsed time would be too high an
//! estimate. It would trigger extra snapshots, and those would add to the load.

use std::mem::{replace, take};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Reading the processor time is a system call, so it is read only after this much busy time.
const READ_INTERVAL: Duration = Duration::from_millis(2);

/// At least a third of the time that the applier is busy counts as work, even if it used less CPU
/// time. The state machine may have been waiting for a disk, and would have to wait again after a
/// restart.
const BUSY_PER_WORK_MAX: u32 = 3;

/// The processor time of the calling thread.
pub(crate) fn processor_time() -> Duration {
    // The test scheduler runs all threads on one real thread, and must be deterministic.
    if cfg!(feature = "interleavings") {
        return Duration::ZERO;
    }
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Converts the elapsed time for which one thread was busy into work.
#[derive(Debug, Default)]
pub(crate) struct WorkMeter {
    /// The busy time since the last reading.
    busy: Duration,
    last_reading: Duration,
}

impl WorkMeter {
    /// Adds `busy` time of the calling thread, and returns the work since the last reading. Returns
    /// zero until enough busy time has accumulated for another reading.
    pub(crate) fn count(&mut self, busy: Duration) -> Duration {
        self.busy += busy;
        if self.busy < READ_INTERVAL {
            return Duration::ZERO;
        }

        let busy = take(&mut self.busy);
        let reading = processor_time();
        let used = reading.saturating_sub(replace(&mut self.last_reading, reading));
        used.clamp(busy / BUSY_PER_WORK_MAX, busy)
    }
}
