//! A member of a group. It only answers: it calls neither the controller nor other groups.

use std::sync::Arc;

use oarlock_raft::{Cluster, OpenError, PeerId, Replicated, ReplicatedOptions};
use oarlock_rpc::Router;
use oarlock_storage::Persister;

use crate::group::machine::Group;
use crate::service::Handler;

/// A handle on a running member of a group.
#[derive(Clone, Debug)]
pub struct GroupServer(Replicated<Group>);

impl GroupServer {
    /// Starts the member `me` of `cluster`, from what `persister` holds. A page of a move may need the default of
    /// `command_bytes_max` in the options.
    pub fn open(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        group: Group,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        Replicated::open_in(me, cluster, persister, group, options).map(Self)
    }

    /// Everything this member answers: `Raft.…` for its peers, `Group.…` for clerks and movers.
    pub fn services(&self) -> Router {
        let handler = Handler { replicated: self.0.clone(), applied: None };
        Router::new().with("Raft", self.0.service()).with("Group", Arc::new(handler))
    }

    /// The state machine underneath, and through it the peer.
    pub fn replicated(&self) -> &Replicated<Group> {
        &self.0
    }

    /// Stops the member and waits for its threads. Must not be called from one of them.
    pub fn kill(&self) {
        self.0.raft().kill();
    }
}
