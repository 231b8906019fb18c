//! Tracks the running commands, so that they end with the job.
//!
//! Each command runs in its own process group. Ctrl-C then reaches only the job's program, and
//! killing the group also ends the processes that a shell has started.
//!
//! If the job's program is killed by SIGKILL, it cannot end its commands. A watchdog process does
//! that: it reads the list of running groups from a pipe, and kills them when the pipe closes.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};

/// The watchdog. Each line of its input lists all running groups.
const WATCHDOG_SCRIPT: &str = r#"
    while read -r line; do groups=$line; done
    for group in $groups; do kill -s KILL -- "-$group"; done"#;

/// The process groups of the commands that are running.
#[derive(Default)]
pub(in super::super) struct ProcessGroups(Mutex<State>);

#[derive(Default)]
struct State {
    /// The ids of the groups, which are those of the commands' first processes.
    running: BTreeSet<u32>,
    is_stopped: bool,
    /// Started with the first command.
    watchdog: Option<Child>,
}

impl ProcessGroups {
    /// Starts `command` in a new process group.
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        let mut state = self.0.lock();
        if state.is_stopped {
            return Err(io::Error::other("the job has ended"));
        }
        if state.watchdog.is_none() {
            state.watchdog = Some(start_watchdog()?);
        }

        let child = command.process_group(0).spawn()?;
        state.running.insert(child.id());
        state.update_watchdog();
        Ok(child)
    }

    /// Waits until `child` has ended.
    pub(super) fn wait(&self, child: &mut Child) -> io::Result<ExitStatus> {
        let status = child.wait();
        let mut state = self.0.lock();
        state.running.remove(&child.id());
        state.update_watchdog();
        status
    }

    /// Kills all running commands, and refuses to start more.
    pub(in super::super) fn stop(&self) {
        let mut state = self.0.lock();
        state.is_stopped = true;
        for id in std::mem::take(&mut state.running) {
            if let Some(group) = Pid::from_raw(id.cast_signed()) {
                // Fails if the group has just ended by itself.
                let _ = kill_process_group(group, Signal::KILL);
            }
        }
        state.update_watchdog();
    }
}

impl State {
    fn update_watchdog(&mut self) {
        let ids: Vec<_> = self.running.iter().map(u32::to_string).collect();
        if let Some(pipe) = self.watchdog.as_mut().and_then(|watchdog| watchdog.stdin.as_mut()) {
            // Fails if the watchdog was killed. The job works without it.
            let _ = pipe.write_all(format!("{}\n", ids.join(" ")).as_bytes());
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(watchdog) = &mut self.watchdog {
            // `wait` closes the pipe, which ends the watchdog.
            let _ = watchdog.wait();
        }
    }
}

fn start_watchdog() -> io::Result<Child> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", WATCHDOG_SCRIPT]).current_dir("/");
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    // In its own group, the watchdog survives a signal to the group of the job's program.
    shell.process_group(0).spawn()
}
