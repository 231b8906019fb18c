//! A coordinator's or a worker's process, as its check sees it.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

/// The time between two polls of a process.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A process of a check. Dropping this value kills the process.
pub(crate) struct Process {
    pub(super) child: Child,
    /// `the coordinator` or `a worker`.
    pub(super) name: &'static str,
    /// The file into which a process of the check writes its panic.
    pub(super) panic_file: PathBuf,
    pub(super) deadline: Instant,
}

impl Process {
    /// The exit status, if the process has ended. Fails if any process of the check has panicked,
    /// or if this one runs past its deadline.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("it is a child of this process");
        if let Ok(message) = fs::read_to_string(&self.panic_file) {
            panic!("{message}");
        }
        assert!(
            status.is_some() || Instant::now() < self.deadline,
            "{} did not end in time",
            self.name
        );
        status
    }

    /// Waits until the process has exited.
    pub(crate) fn wait(mut self) -> ExitStatus {
        loop {
            if let Some(status) = self.ended() {
                return status;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until one of `processes` has ended.
pub(crate) fn wait_for_first(processes: &mut [Process]) {
    while !processes.iter_mut().any(|process| process.ended().is_some()) {
        thread::sleep(POLL_INTERVAL);
    }
}
