//! Tracks the running commands, so that they end with the job.
//!
//! Each command runs in its own process group. Ctrl-C then reaches only this process and not the commands. Killing a
//! command's group also kills any processes that its shell has started.
//!
//! If this process is killed by SIGKILL, it cannot kill its commands. A watchdog process covers that case. It receives
//! the current list of process groups through a pipe, and kills those groups when the pipe closes.
//!
//! A command is already running before its process id can be sent to the watchdog, and this process could be killed in
//! between. So before a command starts, the watchdog is told the inode of the pipe that will be the command's standard
//! error. With that inode, it can find the command in `/proc`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};

/// The watchdog's shell script. Each input line replaces the previous one. A line starts with the inode of the standard
/// error pipe of the command that is being started, or a dash if there is none. The ids of all running process groups
/// follow.
const WATCHDOG_SCRIPT: &str = r#"
    pipe=- groups=
    while read -r first rest; do pipe=$first groups=$rest; done
    [ "$pipe" = - ] || for link in $(find /proc/[0-9]*/fd/2 -lname "pipe:?$pipe?"); do
        link=${link#/proc/}
        groups="$groups ${link%%/*}"
    done
    for group in $groups; do kill -s KILL -- "-$group"; done"#;

/// The process groups of the commands that are running.
#[derive(Default)]
pub(in super::super) struct ProcessGroups(Mutex<State>);

#[derive(Default)]
struct State {
    /// The ids of the groups, which are those of the commands' first processes.
    running: BTreeSet<u32>,
    /// The inode of the standard error of the command that is being started.
    starting: Option<u64>,
    is_stopped: bool,
    /// Started with the first command.
    watchdog: Option<Child>,
}

impl ProcessGroups {
    /// Starts `command` in a new process group, with a pipe as its standard error.
    pub(super) fn spawn(&self, command: Command) -> io::Result<Child> {
        let mut state = self.0.lock();
        if state.is_stopped {
            return Err(io::Error::other("the job has ended"));
        }

        let started = state.start(command);
        state.starting = None;
        state.running.extend(started.iter().map(Child::id));
        state.update_watchdog();
        started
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
    /// Starts `command` so that the watchdog can find it without its id.
    fn start(&mut self, mut command: Command) -> io::Result<Child> {
        if self.watchdog.is_none() {
            self.watchdog = Some(start_watchdog()?);
        }
        let (reader, writer) = io::pipe()?;
        let reader = File::from(OwnedFd::from(reader));
        self.starting = Some(reader.metadata()?.ino());
        self.update_watchdog();

        let mut child = command.stderr(writer).process_group(0).spawn()?;
        child.stderr = Some(OwnedFd::from(reader).into());
        Ok(child)
    }

    fn update_watchdog(&mut self) {
        let starting = self.starting.map_or_else(|| "-".to_owned(), |inode| inode.to_string());
        let ids: Vec<_> = self.running.iter().map(u32::to_string).collect();
        if let Some(pipe) = self.watchdog.as_mut().and_then(|watchdog| watchdog.stdin.as_mut()) {
            // Fails if the watchdog was killed. The job works without it.
            let _ = pipe.write_all(format!("{starting} {}\n", ids.join(" ")).as_bytes());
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

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn a_command_ends_with_the_job_even_if_the_watchdog_never_got_its_process_id() {
        let mut state = State::default();
        let mut command = Command::new("sleep");
        command.arg("20");
        let mut child = state.start(command).unwrap();

        drop(state);
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::KILL.as_raw()));
    }
}
