//! Starts one child process, sends signals to it, and waits for it to exit.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, ChildStderr, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

use crate::log::Log;
use crate::wait::Polling;

const IS_OUR_CHILD: &str = "a process may signal its child and wait for it";

/// A child process. Dropping this value kills it.
pub struct Process {
    child: Child,
    /// The process's standard input. A node stops when its standard input closes. `Child::wait` would close it, so it
    /// is kept here instead of in `child`.
    input: Option<ChildStdin>,
    /// The exit status, once the process is known to have exited. From then on no signal may be sent, because Linux may
    /// have reused the process id.
    status: Option<ExitStatus>,
    log: Option<Log>,
}

impl Process {
    /// Starts `command` with an open standard input, and appends both its outputs to the file `log`.
    pub fn start(command: &mut Command, log: impl Into<PathBuf>) -> anyhow::Result<Self> {
        let log = Log::new(log);
        let mut process = Self::start_with_log(command, &log)?;
        process.log = Some(log);
        Ok(process)
    }

    /// Like [`start`](Self::start), with a log that outlasts the process.
    pub(crate) fn start_with_log(command: &mut Command, log: &Log) -> anyhow::Result<Self> {
        log.capture(command)?;
        Self::spawn(command.stdin(Stdio::piped()))
    }

    /// Starts `command` with the input and the outputs that it has been given.
    pub fn spawn(command: &mut Command) -> anyhow::Result<Self> {
        let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        Ok(Self { input: child.stdin.take(), child, status: None, log: None })
    }

    /// The log of a process that [`start`](Self::start) has started.
    pub fn log(&self) -> &Log {
        self.log.as_ref().expect("the process was started with a log")
    }

    /// Takes the standard error of a process that was spawned with a pipe for it.
    pub fn take_stderr(&mut self) -> ChildStderr {
        self.child.stderr.take().expect("standard error is a pipe")
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Reads the numeric field `name` from `/proc/PID/status`, such as `VmRSS` in KiB. A process
    /// that has exited has no memory fields.
    pub fn status_field(&self, name: &str) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id())).ok()?;
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        value.split_whitespace().next()?.parse().ok()
    }

    /// Sends `signal`, unless the process is known to have exited.
    pub fn signal(&self, signal: Signal) {
        if self.status.is_none() {
            kill_process(Pid::from_child(&self.child), signal).expect(IS_OUR_CHILD);
        }
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.status = self.child.try_wait().expect(IS_OUR_CHILD);
        self.status
    }

    /// Waits until the process has exited.
    pub fn wait(&mut self) -> ExitStatus {
        *self.status.insert(self.child.wait().expect(IS_OUR_CHILD))
    }

    /// Waits until the process has exited. Returns `None` if it still runs after `limit`.
    pub fn wait_within(&mut self, limit: Duration) -> Option<ExitStatus> {
        Polling::within(limit).find(|| self.ended())
    }

    /// Closes the standard input, and waits for the process to exit. This shuts a node down
    /// cleanly, even if it runs under a wrapper that does not forward signals.
    pub fn stop(&mut self) -> ExitStatus {
        self.input = None;
        self.wait()
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub fn kill(&mut self) -> ExitStatus {
        self.signal(Signal::KILL);
        self.stop()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
