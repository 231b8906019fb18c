//! [`Server`]: starts a node on a thread of its own, and waits for its end.

use std::time::Duration;

use oarlock_node::StartError;
use oarlock_sync::threads::Thread;

use crate::config::Config;
use crate::error::Error;
use crate::handle::{Handle, Serving, Stage};
use crate::lifecycle;

/// The stack size of the `node` thread. It is set explicitly because that thread restores the snapshots, for which a
/// small default stack might not suffice.
const STACK_BYTES: usize = 2 << 20;

/// One running node. Dropping it is a [`shutdown`](Self::shutdown) whose error is only logged.
#[derive(Debug)]
#[must_use = "dropping a server stops its node"]
pub struct Server {
    handle: Handle,
    thread: Option<Thread<Result<(), Error>>>,
}

impl Server {
    /// Starts a node, and returns once it serves clients. It executes their commands as soon as a
    /// majority of its cluster runs.
    ///
    /// A node with [`ListedMembers`](crate::ListedMembers) and an empty directory cannot serve before the other nodes
    /// have answered. For such a node, this call returns as soon as the node begins to wait for them, so that one
    /// thread can start several nodes. Use [`wait_until_serving`](Self::wait_until_serving) to wait for the rest of the
    /// start.
    pub fn start(config: Config) -> Result<Self, Error> {
        Self::start_with(config, Handle::default())
    }

    /// Like [`start`](Self::start), with a new `handle` by which another thread can stop the node while
    /// it starts.
    pub fn start_with(config: Config, handle: Handle) -> Result<Self, Error> {
        let config = config.checked()?;
        if !handle.take() {
            return Err(Error::Config(
                "this handle has already been used to start something; create a new one".to_owned(),
            ));
        }

        let running = Running(handle.clone());
        let _entered = handle.thread_supervisor().enter();
        let builder = Thread::needed("node").stack_bytes(STACK_BYTES);
        let thread = builder.spawn(move || running.run(&config)).map_err(StartError::Thread)?;
        let mut server = Self { handle, thread: Some(thread) };

        let has_begun = |stage: &Stage| !matches!(stage, Stage::Opening | Stage::Starting);
        if server.handle.wait_for(Duration::MAX, has_begun) == Stage::Ended {
            server.join()?;
        }
        Ok(server)
    }

    /// The node's ids and addresses, if it serves clients now.
    pub fn serving(&self) -> Option<Serving> {
        self.wait_until_serving(Duration::ZERO)
    }

    /// Waits until the node serves clients. Returns `None` if the `timeout` is over first, or if the node
    /// is ending; [`wait`](Self::wait) and [`shutdown`](Self::shutdown) then say why.
    pub fn wait_until_serving(&self, timeout: Duration) -> Option<Serving> {
        let is_decided =
            |stage: &Stage| matches!(stage, Stage::Serving(_) | Stage::Stopping | Stage::Ended);
        match self.handle.wait_for(timeout, is_decided) {
            Stage::Serving(serving) => Some(serving),
            _ => None,
        }
    }

    /// A handle by which other threads can stop the node.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Waits until the node has stopped, and has released its addresses and its directory. Returns `Ok` if the node was
    /// stopped through a [`Handle`]. Otherwise the error says why the node could not continue.
    ///
    /// A scheduled backup that is in progress is discarded. Some background threads may exit only after this call
    /// returns: those that are blocked on another node, on a DNS lookup, on the backup disk, or on the process that
    /// verifies a backup.
    pub fn wait(mut self) -> Result<(), Error> {
        self.join()
    }

    /// Stops the node as [`Handle::stop`] does, and [waits](Self::wait) for its end.
    pub fn shutdown(self) -> Result<(), Error> {
        self.handle.stop();
        self.wait()
    }

    fn join(&mut self) -> Result<(), Error> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        let ended = thread.join();

        // If a thread that the node needs has died, report that. Its death stops the node's components, so their errors
        // are only consequences of it.
        match self.handle.thread_supervisor().lost() {
            Some(lost) => Err(Error::ThreadLost(lost)),
            None => ended.expect("the supervisor knows of a panic of the thread node"),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Do not send a stop request if the node has already been joined. `Handle::has_pending_stop` would report it as
        // a request that the node has missed.
        if self.thread.is_none() {
            return;
        }

        self.handle.stop();
        if let Err(error) = self.join() {
            log::error!("{error}");
        }
    }
}

/// Tells the handle of the node's end, also after a panic.
struct Running(Handle);

impl Running {
    fn run(self, config: &Config) -> Result<(), Error> {
        lifecycle::run(config, &self.0)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.enter(Stage::Ended);
    }
}
