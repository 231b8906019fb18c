//! One member of a group. It only answers calls: it never calls the controller or other groups.

use std::sync::Arc;

use oarlock_raft::{Cluster, OpenError, PeerId, Replicated, ReplicatedOptions};
use oarlock_rpc::Router;
use oarlock_storage::Persister;

use crate::group::machine::Group;
use crate::service::{Handler, Served};

/// A handle on a running member of a group.
#[derive(Clone)]
pub struct GroupServer(Arc<Handler<Group>>);

impl GroupServer {
    /// Starts the member `me` of `cluster`, and recovers its state from `persister`.
    ///
    /// Do not lower `command_bytes_max` in `options`: a page of a move may need the default.
    pub fn open(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        group: Group,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let bootstrap = group.founding();
        let replicated = Replicated::open_in(me, cluster, persister, group, options)?;
        Ok(Self(Handler::new(replicated, bootstrap, None)))
    }

    /// The member's RPC services: `Raft.…` for its peers, and `Group.…` for clerks and migrators.
    pub fn services(&self) -> Router {
        Router::new().with("Raft", self.replicated().service()).with("Group", self.0.clone())
    }

    /// The replicated state machine, which also gives access to the Raft peer.
    pub fn replicated(&self) -> &Replicated<Group> {
        &self.0.replicated
    }

    /// Stops the member and waits for its threads. Must not be called from one of those threads.
    pub fn kill(&self) {
        self.replicated().raft().kill();
    }
}
