//! [`Node`]: runs an embedding program's state machine, with a log on disk and peers over TCP.

mod leading;
mod stated_level;

// Rustdoc lists the methods in the order of these modules, and the blank lines keep rustfmt from sorting them.
mod start;

mod once;

mod anywhere;

mod wait;

mod control;

mod members;

mod backup;

mod callbacks;
mod level;
mod own_transport;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::{PeerId, Replicated, StateMachine};
use oarlock_rpc::Service;
use oarlock_rpc::tcp::TcpServer;
use oarlock_sessions::Numbers;
use stated_level::StatedLevel;

/// One running node. Whether or not it is the leader, it takes commands and serves reads.
///
/// | to | call |
/// |---|---|
/// | start it | [`start`](Self::start) |
/// | change the state | [`execute`](Self::execute), and [`repeat`](Self::repeat) if the result is in doubt |
/// | look at the state | [`read`](Self::read) |
/// | sleep until the state changes | [`wait_for_state`](Self::wait_for_state), or [`wait_for_key`](Self::wait_for_key) if many callers wait |
/// | give one call its own deadline | [`execute_until`](Self::execute_until), [`read_until`](Self::read_until) |
/// | find out whether it needs an operator | [`status`](Self::status) |
/// | add, remove or replace a node | [`change_membership`](Self::change_membership) |
/// | take a backup | [`backup`](Self::backup) |
/// | stop it | [`transfer_leadership`](Self::transfer_leadership), and then [`stop`](Self::stop) |
///
/// The examples run on a `node` of the counter from [the front page](crate).
///
/// Dropping a node stops it and joins its threads, so a callback must not drop it: keep the node in
/// an [`Arc`], and give callbacks a [`Weak`](std::sync::Weak).
pub struct Node<M: StateMachine> {
    id: PeerId,
    /// `None` if the embedding program supplies the transport.
    cluster_id: Option<u64>,
    replicated: Replicated<M>,
    service: Arc<dyn Service>,
    /// `None` if the embedding program supplies the transport.
    server: Option<TcpServer>,
    timeout: Duration,
    /// Hands out the sequence numbers by which `Once` deduplicates commands.
    numbers: Numbers,
    level: Arc<StatedLevel>,
}

impl<M: StateMachine> fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("address", &self.server.as_ref().map(TcpServer::local_addr))
            .field("raft", self.replicated.raft())
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Drop for Node<M> {
    fn drop(&mut self) {
        self.stop();
    }
}
