//! Measures a thread's work by its processor time. By the wall clock, a busy machine would seem to work
//! more, and so take more snapshots.

use std::mem::{replace, take};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Reading the processor time is a system call, so it is read only after this much busy time.
const READ_INTERVAL: Duration = Duration::from_millis(2);

/// At least this fraction of the busy time counts. A state machine may wait for a disk, and a restart
/// would wait again.
const BUSY_PER_WORK_MAX: u32 = 3;

/// The processor time of the calling thread.
pub(crate) fn processor_time() -> Duration {
    // Explored threads share one real thread, and must not depend on it.
    if cfg!(feature = "interleavings") {
        return Duration::ZERO;
    }
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Turns the time for which one thread was busy into its work.
#[derive(Debug, Default)]
pub(crate) struct WorkMeter {
    /// The busy time since the last reading.
    busy: Duration,
    last_reading: Duration,
}

impl WorkMeter {
    /// Counts `busy` time of the calling thread. Returns its work, or leaves that to a later call.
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
