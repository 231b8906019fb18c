//! `oarlock serve`: runs one node in this process. The node itself is [`oarlock_server::Server`]. This module adds the
//! process-wide parts: the memory limit, logging, signal handling and the exit code.

mod args;

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, anyhow};
use oarlock_cli::exit::{Failure, UselessToRestart, WRONG_USAGE};
use oarlock_cli::open_files;
use oarlock_server::{Config, Error, Handle, Membership, Server};
use oarlock_shards::node::group_dirs;

pub(crate) use self::args::Args;
use crate::cmd::shared::process::{logging, memory, readiness, stop};

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let _allocator = memory::settle(args.memory);
    oarlock_server::check_memory().map_err(with_exit_code)?;

    // Enter the node's thread supervisor, which handles the failure of a thread, before starting any thread. The
    // logging and signal threads then belong to it too.
    let handle = Handle::default();
    let _entered = handle.thread_supervisor().enter();
    let logging = logging::start(&args.log).context("cannot start the logging thread")?;
    // An invalid configuration exits with `WRONG_USAGE`, after which the service manager does not restart the node.
    // Problems with the machine may be temporary, so they are detected later and get another exit code.
    let config =
        args.config()?.checked().map_err(|error| Failure(WRONG_USAGE, error.to_string()))?;
    warn_of_ignored_variables(&config);
    open_files::raise();
    memory::start_trimming();

    logging::name_node(handle.clone(), !group_dirs(&args.dir).is_empty());
    // If the parent process exits during startup, a node with a fixed membership finishes starting before it stops. A
    // node that uses discovery exits immediately, because it could wait for the other nodes forever.
    let finishes_start = matches!(config.membership, Membership::Fixed(_));
    stop::at_requests(handle.clone(), args.stop_with_stdin, finishes_start)
        .context("cannot listen for signals")?;

    let started = Server::start_with(config, handle.clone());
    let ended = started.inspect(|_| readiness::announce()).and_then(Server::wait);
    #[cfg(feature = "stages")]
    write_stages();
    drop(logging);
    match ended {
        // To rejoin the cluster, the process normally restarts itself. That would lose a pending stop request, so in
        // that case exit instead. The node rejoins the next time it is started.
        Err(Error::MustRejoin) if handle.has_pending_stop() => Ok(()),
        Err(Error::MustRejoin) => Err(start_again()),
        ended => ended.map_err(with_exit_code),
    }
}

/// Warns about `OARLOCK_PASSWORD` and `OARLOCK_SECRET`, which a node ignores. Users may expect them to work, because
/// the tools read a password from the environment.
fn warn_of_ignored_variables(config: &Config) {
    let secrets = [("password", config.password.is_some()), ("secret", config.secret.is_some())];
    for (what, is_given) in secrets {
        let variable = format!("OARLOCK_{}", what.to_uppercase());
        if !is_given && std::env::var_os(&variable).is_some_and(|value| !value.is_empty()) {
            log::warn!(
                "{variable} is set, but a node does not read its {what} from there; put the \
                 {what} into a file, and pass that with --{what}-file or {variable}_FILE"
            );
        }
    }
}

/// Wraps `error` in the type that selects its exit code.
fn with_exit_code(error: Error) -> anyhow::Error {
    let is_restart_useless = error.is_restart_useless();
    let error = anyhow::Error::from(error);
    if is_restart_useless { UselessToRestart(format!("{error:#}")).into() } else { error }
}

/// Replaces this process by a new run of the same command line. Returns only if that fails.
fn start_again() -> anyhow::Error {
    let mut arguments = std::env::args_os();
    let as_called = arguments.next().unwrap_or_default();
    // If an upgrade has replaced the executable, `current_exe` returns a path that does not exist.
    let program = std::env::current_exe().ok().filter(|program| program.exists());
    let mut command = Command::new(program.unwrap_or_else(|| as_called.clone().into()));
    let error = command.arg0(as_called).args(arguments).exec();
    anyhow!("cannot restart automatically: {error}; start this node with the same command line")
}

/// For profiling: saves the times at which each write reached each stage of the write path, in the file named by
/// `OARLOCK_STAGES`.
#[cfg(feature = "stages")]
fn write_stages() {
    let Some(path) = std::env::var_os("OARLOCK_STAGES") else { return };
    if let Err(error) = oarlock_sync::stages::write(std::path::Path::new(&path)) {
        log::error!("no stages in {}: {error}", path.display());
    }
}
