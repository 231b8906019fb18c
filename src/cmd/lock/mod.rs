//! `oarlock lock`: runs a command while it holds a lock.
//!
//! If a single process held the lock and was killed, it could not stop its command, which would then keep running
//! without the lock. Two processes therefore monitor each other. The user starts the *front process*, which starts the
//! *watchdog* and forwards signals to it. The watchdog holds the lock and starts the command. If either of the two
//! dies, the other kills the command and all its descendants.
//!
//! The command joins the front process's process group, so it can use the terminal. The watchdog starts in its own
//! process group, and moves to its own session once the command has started.

mod args;
mod clock;
mod descendants;
mod holder;
mod nodes;
mod watchdog;

use std::io::ErrorKind;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGCHLD, SIGINT, SIGQUIT};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

pub(crate) use args::Args;
use oarlock_cli::exit::{self, Failure};

/// The `si_code` of a signal that the terminal has sent to the whole process group.
const SI_KERNEL: i32 = 0x80;

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let code = match (args.command_of, args.watchdog_of) {
        (Some(parent), _) => become_command(args, parent),
        (None, Some(parent)) => watchdog::run(args, parent),
        (None, None) => supervise_watchdog(),
    };
    code.map(ExitCode::from)
}

/// The front process: starts the watchdog, passes signals on to it, and returns its exit code.
fn supervise_watchdog() -> anyhow::Result<u8> {
    let mut signals = SignalsInfo::<WithRawSiginfo>::new(watchdog::signals())?;
    descendants::adopt_orphans()?;
    let watchdog = args::child_with("--watchdog-of").process_group(0).spawn();
    let mut watchdog = watchdog.context("cannot start the process that holds the lock")?;

    loop {
        if let Some(status) = watchdog.try_wait()? {
            if status.signal().is_some() {
                descendants::kill_all();
            }
            return Ok(exit::code_of_child(status));
        }

        for info in signals.wait() {
            let signal = match info.si_signo {
                // The watchdog may have been suspended, for example by SIGSTOP. It could then not kill the command
                // before the lock expires, so resume it.
                SIGCHLD => Some(Signal::CONT),
                SIGINT | SIGQUIT if info.si_code == SI_KERNEL => Some(watchdog::INTERRUPTED),
                other => Signal::from_named_raw(other),
            };
            signal.map(|signal| kill_process(Pid::from_child(&watchdog), signal)).transpose()?;
        }
    }
}

/// Replaces this process by the command. The kernel kills the command when the watchdog ends, even
/// if the front process is killed at the same moment.
fn become_command(args: &Args, parent: i32) -> anyhow::Result<u8> {
    args::signal_on_parent_death(parent, Signal::KILL)?;
    let error = Command::new(&args.command[0]).args(&args.command[1..]).exec();
    let code =
        if error.kind() == ErrorKind::NotFound { exit::NOT_FOUND } else { exit::NOT_EXECUTABLE };
    Err(Failure(code, format!("cannot run {}: {error}", args.command[0].display())).into())
}
