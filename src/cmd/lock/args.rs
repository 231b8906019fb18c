//! The command line of `oarlock lock`.
//!
//! `oarlock lock` starts its child processes by running its own executable again with the same arguments. One
//! additional hidden flag tells the child which role it has.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use oarlock_cli::duration;
use oarlock_cli::servers::Servers;
use rustix::process::{Pid, getppid};

/// Run a command while holding a lock, so that it runs on one machine at a time.
#[derive(Clone, clap::Args)]
#[command(after_help = "\
The command gets a fencing number in OARLOCK_FENCING_NUMBER, greater than that of every earlier holder.
It inherits the environment otherwise unchanged: no flag of this command is passed on to it.
If the lock cannot be renewed, the command and its children get SIGTERM, and SIGKILL before the lock expires.
If this process and its watchdog are both killed, the command is killed too, but its children keep running.
The exit code is that of the command; 4 if no node answers, 6 if the lock was lost, 7 if --wait has passed.")]
pub(crate) struct Args {
    /// The lock is the key "lock:NAME".
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) name: String,
    /// How long the lock stays held after the holder's machine or network has failed.
    #[arg(long, default_value = "10s", value_parser = time_to_live, value_name = "TIME")]
    pub(super) ttl: Duration,
    /// Give up if the lock is not free within this time, such as 0s or 5m [default: wait without
    /// limit].
    #[arg(long, value_parser = duration::parse, value_name = "TIME")]
    pub(super) wait: Option<Duration>,
    #[command(flatten)]
    pub(super) servers: Servers,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    pub(super) command: Vec<OsString>,
    /// Run as the watchdog of the process with this id.
    #[arg(long, hide = true)]
    pub(super) watchdog_of: Option<i32>,
    /// Become the command of the watchdog with this id.
    #[arg(long, hide = true)]
    pub(super) command_of: Option<i32>,
}

fn time_to_live(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text)?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_hours(24)).contains(&time);
    is_valid.then_some(time).ok_or_else(|| "give a time from 1s to 24h".to_owned())
}

/// A command that runs this program with the same arguments, plus `flag` with this process's id.
pub(super) fn child_with(flag: &str) -> Command {
    use std::os::unix::process::CommandExt as _;
    let mut arguments = std::env::args_os();
    // `/proc/self/exe` works even if the program's file was replaced while it waited for the lock.
    let mut command = Command::new("/proc/self/exe");
    command.arg0(arguments.next().unwrap_or_default()).args(arguments.next());
    command.arg(format!("{flag}={}", std::process::id())).args(arguments);
    command
}

/// Asks the kernel to send `signal` to this process when its parent exits. Fails if `parent` has already exited.
pub(super) fn signal_on_parent_death(
    parent: i32,
    signal: rustix::process::Signal,
) -> anyhow::Result<Pid> {
    rustix::process::set_parent_process_death_signal(Some(signal))?;
    getppid().filter(|pid| pid.as_raw_pid() == parent).context("`oarlock lock` has ended")
}
