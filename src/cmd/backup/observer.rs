//! Shows the progress of work on backups and archives.

use std::time::Duration;

use oarlock_backup::restore::Observer;
use oarlock_cli::progress::{ProgressReporter, Stream, clock};

/// The results of intermediate steps are printed only once the work has run for this long.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// Reports progress on standard error. Dropping this value erases the progress line.
pub(crate) struct TerminalObserver(pub(crate) ProgressReporter);

impl TerminalObserver {
    pub(crate) fn new() -> Self {
        Self(ProgressReporter::new(Stream::Stderr))
    }
}

impl Observer for TerminalObserver {
    fn progress(&self, line: &dyn Fn() -> String) {
        self.0.update(|| format!("{}, {}", line(), clock(self.0.elapsed())));
    }

    fn step(&self, result: &str) {
        if self.0.elapsed() >= QUIET_TIME {
            self.0.print(result);
        }
    }

    fn warn(&self, warning: &str) {
        self.0.print(&format!("warning: {warning}"));
    }
}

impl Drop for TerminalObserver {
    fn drop(&mut self) {
        self.0.erase();
    }
}
