//! Shows the progress of work on backups and archives.

use oarlock_cli::progress::{ProgressReporter, Stream, clock};
use oarlock_server::backup::restore::Observer;

/// Dropping this value erases its line.
pub(crate) struct OnTerminal(pub(crate) ProgressReporter);

impl OnTerminal {
    pub(crate) fn new() -> Self {
        Self(ProgressReporter::new(Stream::Stderr))
    }
}

impl Observer for OnTerminal {
    fn progress(&self, line: &dyn Fn() -> String) {
        self.0.update(|| format!("{}, {}", line(), clock(self.0.elapsed())));
    }

    fn warn(&self, warning: &str) {
        self.0.print(&format!("warning: {warning}"));
    }
}

impl Drop for OnTerminal {
    fn drop(&mut self) {
        self.0.erase();
    }
}
