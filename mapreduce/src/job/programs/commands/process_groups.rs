//! The commands that run now, so that they end with the job.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};

/// Each command has a process group of its own: Ctrl-C is for the program that runs the job, and what a shell has started ends
/// with the shell.
#[derive(Default)]
pub(super) struct Running(Mutex<Groups>);

#[derive(Default)]
struct Groups {
    leaders: BTreeSet<u32>,
    is_stopped: bool,
}

impl Running {
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        let mut groups = self.0.lock();
        if groups.is_stopped {
            return Err(io::Error::other("the job has ended"));
        }
        let child = command.process_group(0).spawn()?;
        groups.leaders.insert(child.id());
        Ok(child)
    }

    /// Waits for the end of `child`.
    pub(super) fn wait(&self, child: &mut Child) -> io::Result<ExitStatus> {
        let status = child.wait();
        self.0.lock().leaders.remove(&child.id());
        status
    }

    /// Ends all of them, and those that would begin later.
    pub(super) fn stop(&self) {
        let mut groups = self.0.lock();
        groups.is_stopped = true;
        for leader in std::mem::take(&mut groups.leaders) {
            if let Some(group) = Pid::from_raw(leader.cast_signed()) {
                // It may have ended by itself.
                let _ = kill_process_group(group, Signal::KILL);
            }
        }
    }
}
