//! A replicated state machine of your own, durable and on the network: what an embedding program
//! starts.

mod anywhere;
mod leading;
mod members;
mod once;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::Numbers;
use oarlock_raft::{PeerId, Replicated, ReplicatedOptions, StateMachine};
use oarlock_rpc::Router;
use oarlock_rpc::codec::Wire;
use oarlock_rpc::tcp::TcpServer;

use crate::site::{Site, SiteOptions, StartError};
use leading::Leading;

/// One running node, which takes commands and reads, the leader or not: [`submit`](Self::submit), [`read`](Self::read).
///
/// It offers all that [`Replicated`] does, too; what calls back there (`submit_with`, `read_with`, …) asks this node alone, and
/// fails where another leads.
///
/// It stops when it is dropped. That waits for its threads, so a
/// callback must not do it: keep the node in an [`Arc`], and give callbacks a [`Weak`](std::sync::Weak).
/// It stops by itself if its disk fails, if `apply` panics, or if it was removed from its cluster. The process goes on: wait for
/// `node.raft().stop_signal()`, and see `node.raft().stopped()` for the reason.
pub struct Node<M: StateMachine> {
    id: PeerId,
    replicated: Replicated<M>,
    server: TcpServer,
    timeout: Duration,
    /// Of the commands that are to be executed exactly once.
    numbers: Numbers,
}

impl<M: StateMachine<Output: Wire>> Node<M> {
    /// Starts node `site.id` of a cluster: takes its address and its directory, reads and checks what is there, and looks for
    /// its peers, without waiting for them. Commands are accepted when a majority of the members runs.
    ///
    /// What `apply` answers travels to the node that was asked, so it is [`Wire`]. It may have 64 MiB, whatever
    /// [`Wire::MAX_BYTES`] says; of a longer answer, callers at other nodes than the leader hear only that the command's fate
    /// is unknown. A machine whose answers do not travel is started as [`Replicated`], on a [`Site`].
    ///
    /// # Panics
    ///
    /// If the options contradict each other, such as a heartbeat that is longer than the election time-out.
    pub fn start(
        site: &SiteOptions,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, StartError> {
        let timeout = options.timeout;
        let (cluster, persister, listener) = Site::prepare(site)?.split();
        let replicated =
            Replicated::open_in(site.id, cluster, Box::new(persister), machine, options)?;
        let service = Router::new()
            .with("Raft", replicated.service())
            .with("Machine", Arc::new(Leading(replicated.clone())));
        let server = listener.serve(Arc::new(service))?;
        Ok(Self { id: site.id, replicated, server, timeout, numbers: Numbers::default() })
    }
}

impl<M: StateMachine> Node<M> {
    /// Stops the node and waits for all its threads (so not from a callback); callers that wait get an error. If it may lead,
    /// [`transfer_leadership`](Replicated::transfer_leadership) before spares clients an election time-out.
    pub fn stop(&self) {
        self.server.shutdown();
        self.replicated.kill();
    }
}

impl<M: StateMachine> fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("address", &self.server.local_addr())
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
