//! [`Handle`]: lets other threads observe and stop a node. A handle can be created before the node starts, and remains
//! valid after it has stopped.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_sync::threads::{LossHandler, LostThread, ThreadSupervisor};
use parking_lot::{Condvar, Mutex};

/// The number of stop requests that can be queued. The first request stops the node. A node that was removed from the
/// cluster keeps running for a short time, and a second request cuts that time short. Further requests have no effect.
const STOP_REQUESTS_MAX: usize = 2;

/// A handle through which any thread can stop one node. For example, a signal-handling thread can use it while the main
/// thread is blocked in [`Server::wait`](crate::Server::wait). Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    stop: Sender<Stop>,
    stop_requests: Receiver<Stop>,
    progress: Mutex<Progress>,
    progressed: Condvar,
    supervisor: ThreadSupervisor,
}

impl Shared {
    fn request(&self, stop: Stop) {
        // If the channel is full, enough requests are waiting already.
        _ = self.stop.try_send(stop);
    }
}

impl LossHandler for Shared {
    fn on_loss(&self, _: &LostThread) {
        self.request(Stop::AtOnce);
    }
}

/// A node that serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Serving {
    /// The node's id.
    pub id: u64,
    /// Its cluster's id.
    pub cluster_id: u64,
    /// The bound addresses for clients. A host name may resolve to several.
    pub client_addrs: Vec<SocketAddr>,
    /// The bound addresses for the other nodes.
    pub peer_addrs: Vec<SocketAddr>,
}

/// How a node is asked to stop.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stop {
    AfterHandOver,
    AtOnce,
}

/// The stage of a node's life cycle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It checks its configuration, looks names up and reads its directory.
    #[default]
    Opening,
    /// It has no identity in a cluster yet, and waits for the listed nodes.
    Waiting,
    /// Its directory is open, and its threads start.
    Starting,
    Serving(Serving),
    /// It accepts no more clients, and its threads are exiting.
    Stopping,
    Ended,
}

#[derive(Debug, Default)]
struct Progress {
    stage: Stage,
    node_id: Option<u64>,
    is_taken: bool,
}

impl Default for Handle {
    fn default() -> Self {
        let (stop, stop_requests) = bounded(STOP_REQUESTS_MAX);
        let shared = Arc::new(Shared {
            stop,
            stop_requests,
            progress: Mutex::default(),
            progressed: Condvar::new(),
            supervisor: ThreadSupervisor::reporting(),
        });
        shared.supervisor.stop_on_loss(&shared);
        Self(shared)
    }
}

impl Handle {
    /// Asks the node to stop, and returns immediately. A leader first transfers its leadership.
    pub fn stop(&self) {
        self.0.request(Stop::AfterHandOver);
    }

    /// Like [`stop`](Self::stop), but without a leadership transfer. Use it to stop all nodes together.
    pub fn stop_without_hand_over(&self) {
        self.0.request(Stop::AtOnce);
    }

    /// The node's id, once the node knows it.
    pub fn node_id(&self) -> Option<u64> {
        self.0.progress.lock().node_id
    }

    /// Whether the node has not opened its directory yet.
    ///
    /// Until then, the node may hang in a DNS lookup and not react to a stop request. The process may simply exit in
    /// that case, because every step up to that point is crash-safe.
    #[doc(hidden)]
    pub fn is_opening(&self) -> bool {
        matches!(self.0.progress.lock().stage, Stage::Opening | Stage::Waiting)
    }

    /// Whether a stop request is pending that the node has not acted on, because it was already shutting down.
    #[doc(hidden)]
    pub fn has_pending_stop(&self) -> bool {
        !self.0.stop_requests.is_empty()
    }

    /// The supervisor of the node's threads, which stops the node if a thread that it needs dies. To have its own
    /// threads supervised in the same way, a program calls `enter` on the supervisor before it starts them.
    #[doc(hidden)]
    pub fn thread_supervisor(&self) -> &ThreadSupervisor {
        &self.0.supervisor
    }

    pub(crate) fn stop_requests(&self) -> &Receiver<Stop> {
        &self.0.stop_requests
    }

    /// Sleeps for `pause` between two discovery attempts, and marks the node as waiting. Returns `true`, possibly
    /// early, if the node was asked to stop.
    pub(crate) fn is_stopped_within(&self, pause: Duration) -> bool {
        self.enter(Stage::Waiting);
        self.0.stop_requests.recv_timeout(pause).is_ok()
    }

    /// Assigns this handle to a node. Returns `false` if another node has already used it.
    pub(crate) fn take(&self) -> bool {
        !std::mem::replace(&mut self.0.progress.lock().is_taken, true)
    }

    pub(crate) fn set_node_id(&self, id: u64) {
        self.0.progress.lock().node_id = Some(id);
    }

    pub(crate) fn enter(&self, stage: Stage) {
        self.0.progress.lock().stage = stage;
        self.0.progressed.notify_all();
    }

    /// Waits for at most `timeout` until the node is in a stage that `is_awaited`. Returns its stage.
    pub(crate) fn wait_for(&self, timeout: Duration, is_awaited: impl Fn(&Stage) -> bool) -> Stage {
        let deadline = oarlock_sync::deadline_in(timeout);
        let mut progress = self.0.progress.lock();
        self.0.progressed.wait_while_until(&mut progress, |it| !is_awaited(&it.stage), deadline);
        progress.stage.clone()
    }
}
