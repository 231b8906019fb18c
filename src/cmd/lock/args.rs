//! The command line of `oarlock lock`, with which it also starts its other processes.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, getppid};

use crate::cmd::shared::servers::Servers;

/// Run a command while holding a lock, so that it runs on one machine at a time.
#[derive(Clone, clap::Args)]
#[command(after_help = "\
The command finds a number in OARLOCK_FENCING_NUMBER that is greater than that of each earlier holder.
If the lock cannot be renewed, the command and its children get SIGTERM, and SIGKILL before the lock expires.
The exit code is that of the command; 4 if no node answers, 6 if the lock was lost, 7 if --wait has passed.")]
pub(crate) struct Args {
    /// The lock is the key "lock:NAME".
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) name: String,
    /// How long the lock outlives a holder whose machine or network has failed.
    #[arg(long, default_value = "10s", value_parser = time_to_live, value_name = "TIME")]
    pub(super) ttl: Duration,
    /// Give up if the lock is not free within this time, such as 0s or 5m [default: wait without limit].
    #[arg(long, value_parser = humantime::parse_duration, value_name = "TIME")]
    pub(super) wait: Option<Duration>,
    #[command(flatten)]
    pub(super) servers: Servers,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    pub(super) command: Vec<OsString>,
    /// This process is the watchdog for that parent.
    #[arg(long, alias = "keeper-of", hide = true)]
    pub(super) watchdog_of: Option<i32>,
    /// This process becomes the command of that parent.
    #[arg(long, hide = true)]
    pub(super) command_of: Option<i32>,
}

fn time_to_live(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_secs(24 * 3600)).contains(&time);
    is_valid.then_some(time).ok_or_else(|| "give a time from 1s to 24h".to_owned())
}

/// This program with the same arguments, and with this process's id behind the hidden `flag`.
pub(super) fn child_with(flag: &str) -> Command {
    use std::os::unix::process::CommandExt as _;
    let mut words = std::env::args_os();
    // The program's file may have been replaced during the wait.
    let mut command = Command::new("/proc/self/exe");
    command.arg0(words.next().unwrap_or_default()).args(words.next());
    command.arg(format!("{flag}={}", std::process::id())).args(words);
    command
}

/// Asks for `signal` when the parent ends. Fails if `parent` has ended already.
pub(super) fn follow(parent: i32, signal: rustix::process::Signal) -> anyhow::Result<Pid> {
    rustix::process::set_parent_process_death_signal(Some(signal))?;
    getppid().filter(|pid| pid.as_raw_pid() == parent).context("`oarlock lock` has ended")
}
