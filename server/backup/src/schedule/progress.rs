//! Logs the progress of a scheduled backup that takes long, as the first one of a large store does.

use std::cell::Cell;
use std::time::Duration;

use log::Level;

use crate::source::WAITING_FOR_MOVE;

/// How often the progress is logged. A backup that takes less time logs only its result.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How often a warning is logged while a backup waits for a slot migration.
const WAIT_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Selects the progress messages of one backup that are logged.
#[derive(Default)]
pub(super) struct ProgressLog {
    /// When the last message was logged, counted from the start of the backup.
    logged_at: Cell<Duration>,
}

impl ProgressLog {
    /// Returns the level at which the message `doing` is to be logged, if one is due at the time `elapsed`.
    pub(super) fn level_if_due(&self, doing: &str, elapsed: Duration) -> Option<Level> {
        let (level, interval) = if doing.starts_with(WAITING_FOR_MOVE) {
            (Level::Warn, WAIT_WARNING_INTERVAL)
        } else {
            (Level::Info, PROGRESS_INTERVAL)
        };
        if elapsed < self.logged_at.get() + interval {
            return None;
        }
        self.logged_at.set(elapsed);
        Some(level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_backup_logs_its_progress_and_a_waiting_one_warns() {
        let logged = |doing: &str, seconds: u64| {
            let log = ProgressLog::default();
            let at = |second| Some((second, log.level_if_due(doing, Duration::from_secs(second))?));
            (0..seconds).filter_map(at).collect::<Vec<_>>()
        };
        assert_eq!(logged("copying the snapshot", 25), [(10, Level::Info), (20, Level::Info)]);
        assert_eq!(logged(WAITING_FOR_MOVE, 70), [(60, Level::Warn)]);
    }
}
