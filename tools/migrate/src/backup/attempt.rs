//! One run of `oarlock backup`, `export` or `restore`. A request to stop leaves nothing of it behind,
//! neither on the disk nor at the node.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use oarlock_cli::signals;
use oarlock_rpc::End;
use oarlock_server::backup::incomplete::Incomplete;
use oarlock_server::backup::source::release;
use oarlock_server::backup::{self, disk_error};
use oarlock_sync::threads::Thread;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};

pub struct Attempt {
    pub incomplete: Incomplete,
    /// The node that is copied, once it has answered.
    pub(super) node: OnceLock<Arc<dyn End>>,
}

impl Attempt {
    /// Lets `build` make a file or a directory, which `build` returns beside its result, and renames that
    /// to the destination of the directory that `begin` makes.
    pub fn run<T>(
        begin: impl FnOnce() -> Result<Incomplete, backup::Error>,
        build: impl FnOnce(&Self) -> anyhow::Result<(PathBuf, T)>,
    ) -> anyhow::Result<T> {
        let (attempt, (path, result)) = Self::guard(begin, build)?;
        attempt.incomplete.put_in_place(&path).map_err(|error| for_tool(error.into()))?;
        Ok(result)
    }

    /// Gives `work` a private directory among the temporary files, of which nothing stays.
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

        // After a request the scope does not end, so the error that `build` then gets is never shown.
        let outcome = Thread::scope(|scope| {
            let _listening = Listening(requests.handle());
            let listen = || requests.forever().for_each(|signal| attempt.abandon(signal));
            let listener = Thread::optional("signals");
            listener.spawn_scoped(scope, listen).context("cannot listen for signals")?;
            build(&attempt)
        });

        Ok((attempt, outcome.map_err(for_tool)?))
    }

    /// Cleans up while the other thread still works, and lets `signal` end the process.
    fn abandon(&self, signal: i32) {
        // The node would refuse other backups for a minute.
        if let Some(node) = self.node.get() {
            self.incomplete.pinned().for_each(|pin| release(&**node, pin));
        }
        self.incomplete.remove_in_use();
        // This fails only for a signal that does not exist.
        _ = signal_hook::low_level::emulate_default_handler(signal);
    }
}

/// Dropping this value ends the thread that waits for a request, also after a panic.
struct Listening(Handle);

impl Drop for Listening {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Rewords an `error` of the storage engine for files that no node runs on.
pub fn for_tool(error: anyhow::Error) -> anyhow::Error {
    disk_error::for_tool(error.as_ref()).map_or(error, anyhow::Error::msg)
}
