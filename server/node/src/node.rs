//! [`Node`]: runs an embedding program's state machine, with a log on disk and peers over TCP.

mod anywhere;
mod backup;
mod callbacks;
mod leading;
mod level;
mod members;
mod once;
mod stated_level;
mod status;
mod wait;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use leading::LeaderService;
use oarlock_raft::{
    Cluster, OpenError, PeerId, Replicated, ReplicatedOptions, StateMachine, VERIFY_INTERVAL,
};
use oarlock_rpc::codec::Wire;
use oarlock_rpc::tcp::TcpServer;
use oarlock_rpc::{Router, Service};
use oarlock_sessions::Numbers;
use oarlock_storage::Persister;
use oarlock_sync::threads::ThreadSupervisor;
use stated_level::StatedLevel;

use crate::site::{Site, SiteOptions, StartError};

/// One running node. Whether or not it is the leader, it takes commands ([`submit`](Self::submit))
/// and reads ([`read`](Self::read)).
///
/// A node also has all methods of [`Replicated`]. Those that take a callback (`submit_with`,
/// `read_with`, …) do not forward to the leader, so they fail on a follower;
/// [`submit_anywhere_with`](Self::submit_anywhere_with) and [`read_anywhere_with`](Self::read_anywhere_with) do.
///
/// Dropping a node stops it and joins its threads, so a callback must not drop it: keep the node in
/// an [`Arc`], and give callbacks a [`Weak`](std::sync::Weak).
///
/// If the state machine has a [`view`](StateMachine::view), the nodes compare their states every five
/// minutes. [`wait_for_comparison`](Replicated::wait_for_comparison) tells the results.
///
/// A node stops by itself if its disk fails, if `apply` or one of the node's threads panics, or if it is
/// removed from its cluster. The process goes on: wait for `node.raft().stop_signal()`, and ask
/// `node.raft().stopped()` for the reason.
pub struct Node<M: StateMachine> {
    id: PeerId,
    /// `None` on a transport of the program's own.
    cluster_id: Option<u64>,
    replicated: Replicated<M>,
    service: Arc<dyn Service>,
    /// `None` on a transport of the program's own.
    server: Option<TcpServer>,
    timeout: Duration,
    /// Hands out the sequence numbers by which `Once` deduplicates commands.
    numbers: Numbers,
    level: Arc<StatedLevel>,
}

impl<M: StateMachine<Output: Wire>> Node<M> {
    /// Starts node `site.id`: binds its address, opens and verifies its directory, and begins to
    /// connect to its peers without waiting for them. Commands are accepted once a majority of the
    /// members runs.
    ///
    /// The output of `apply` is sent from the leader to the node that took the command, so it must
    /// be [`Wire`]. An output may have up to 64 MiB, regardless of [`Wire::MAX_BYTES`]; for a
    /// longer one, callers at followers get [`SubmitError::Unknown`](oarlock_raft::SubmitError::Unknown).
    /// To run a state machine whose output is not [`Wire`], open a [`Replicated`] on a [`Site`].
    ///
    /// # Panics
    ///
    /// If the options contradict each other, such as a heartbeat that is longer than the election
    /// time-out.
    pub fn start(
        site: &SiteOptions,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, StartError> {
        let _entered = ThreadSupervisor::default().enter();
        let (cluster, persister, listener) = Site::prepare(site)?.split();
        let mut node = Self::open(site.id, cluster, Box::new(persister), machine, options)?;
        node.cluster_id = Some(listener.identity().cluster_id);
        node.server = Some(listener.serve(node.service())?);
        Ok(node)
    }

    /// Like [`start`](Self::start), on a transport and a storage of the program's choice. The node calls the others
    /// through the [`End`](oarlock_rpc::End)s of `cluster`, and the program passes their calls to its
    /// [`service`](Self::service).
    ///
    /// The transport may lose, delay and reorder calls. It must end each call some time, and must not deliver one
    /// twice, because a forwarded command would then be applied twice.
    pub fn start_on(
        id: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let _entered = ThreadSupervisor::default().enter();
        Self::open(id, cluster, persister, machine, options)
    }

    fn open(
        id: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let timeout = options.timeout;
        let replicated = Replicated::open_in(id, cluster, persister, machine, options)?;
        replicated.verify_every(Some(VERIFY_INTERVAL));

        let level = Arc::new(StatedLevel::default());
        let service = Router::new()
            .with("Raft", replicated.service())
            .with("Level", Arc::clone(&level) as _)
            .with("Machine", Arc::new(LeaderService(replicated.clone())));
        let service = Arc::new(service);
        Ok(Self {
            id,
            cluster_id: None,
            replicated,
            service,
            server: None,
            timeout,
            numbers: Numbers::default(),
            level,
        })
    }
}

impl<M: StateMachine> Node<M> {
    /// Answers the calls of the other nodes: those of Raft, and what they forward.
    pub fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.service)
    }

    /// Stops the node and joins its threads, so a callback must not call this. Waiting callers get
    /// an error.
    ///
    /// On a leader, call [`transfer_leadership`](Replicated::transfer_leadership) first: that
    /// spares clients an election time-out.
    pub fn stop(&self) {
        if let Some(server) = &self.server {
            server.shutdown();
        }
        self.replicated.kill();
    }
}

impl<M: StateMachine> fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("address", &self.server.as_ref().map(TcpServer::local_addr))
            .field("raft", self.replicated.raft())
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Deref for Node<M> {
    type Target = Replicated<M>;

    fn deref(&self) -> &Replicated<M> {
        &self.replicated
    }
}

impl<M: StateMachine> Drop for Node<M> {
    fn drop(&mut self) {
        self.stop();
    }
}
