//! One run of `oarlock backup`, `export` or `restore`. If a signal interrupts the run, its temporary files are deleted,
//! and the node that it was copying is told that the backup is over.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::source::release;
use oarlock_backup::{self as backup, disk_error};
use oarlock_cli::signals;
use oarlock_rpc::End;
use oarlock_sync::threads::Thread;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};

pub struct Attempt {
    pub incomplete: Incomplete,
    /// The node that is copied, once it has answered.
    pub(super) node: OnceLock<Arc<dyn End>>,
}

impl Attempt {
    /// Builds a file or directory in a temporary place, and renames it to its destination on success.
    ///
    /// `begin` creates the temporary directory, and returns a handle that also records the destination. `build` creates
    /// the file or directory inside the temporary directory. It returns the path of what it has created, and a result
    /// that this function passes on.
    pub fn run<T>(
        begin: impl FnOnce() -> Result<Incomplete, backup::Error>,
        build: impl FnOnce(&Self) -> anyhow::Result<(PathBuf, T)>,
    ) -> anyhow::Result<T> {
        let (attempt, (path, result)) = Self::guard(begin, build)?;
        attempt.incomplete.put_in_place(&path).map_err(|error| for_tool(error.into()))?;
        Ok(result)
    }

    /// Runs `work` with a private temporary directory, which is deleted afterwards.
    pub fn in_temporary_dir<T>(work: impl FnOnce(&Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let name = std::env::temp_dir().join(format!("oarlock-{:016x}", fastrand::u64(..)));
        Self::guard(|| Incomplete::begin(&name), work).map(|(_, result)| result)
    }

    fn guard<T>(
        begin: impl FnOnce() -> Result<Incomplete, backup::Error>,
        build: impl FnOnce(&Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<(Self, T)> {
        let heeded = [SIGINT, SIGTERM, SIGHUP].into_iter().filter(|&it| !signals::ignores(it));
        let mut requests = Signals::new(heeded).context("cannot listen for signals")?;
        let incomplete = begin().map_err(|error| for_tool(error.into()))?;
        let attempt = Self { incomplete, node: OnceLock::new() };

        // After a signal, the listener thread deletes the temporary files, which may make `build` fail. The user never
        // sees that error, because the listener terminates the process before this scope can return.
        let outcome = Thread::scope(|scope| {
            let _listening = Listening(requests.handle());
            let listen = || requests.forever().for_each(|signal| attempt.abandon(signal));
            let listener = Thread::optional("signals");
            listener.spawn_scoped(scope, listen).context("cannot listen for signals")?;
            build(&attempt)
        });

        Ok((attempt, outcome.map_err(for_tool)?))
    }

    /// Cleans up while the main thread is still working, and then lets `signal` terminate the process.
    fn abandon(&self, signal: i32) {
        // Otherwise the node would refuse other backups for a minute.
        if let Some(node) = self.node.get() {
            self.incomplete.pinned().for_each(|pin| release(&**node, pin));
        }
        self.incomplete.remove_in_use();
        // This fails only for a signal that does not exist.
        _ = signal_hook::low_level::emulate_default_handler(signal);
    }
}

/// Dropping this value ends the thread that waits for signals, even after a panic.
struct Listening(Handle);

impl Drop for Listening {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Rewords an `error` of the storage engine for the user of a command-line tool. The original message assumes that a
/// node is running on the files.
pub fn for_tool(error: anyhow::Error) -> anyhow::Error {
    disk_error::for_tool(error.as_ref()).map_or(error, anyhow::Error::msg)
}
