//! A member of a group. It only answers: it calls neither the controller nor other groups.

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
    /// Starts the member `me` of `cluster`, from what `persister` holds. A page of a move may need the default of
    /// `command_bytes_max` in the options.
    pub fn open(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        group: Group,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let founding = group.founding();
        let replicated = Replicated::open_in(me, cluster, persister, group, options)?;
        Ok(Self(Handler::new(replicated, founding, None)))
    }

    /// Everything this member answers: `Raft.…` for its peers, `Group.…` for clerks and migrators.
    pub fn services(&self) -> Router {
        Router::new().with("Raft", self.replicated().service()).with("Group", self.0.clone())
    }

    /// The state machine underneath, and through it the peer.
    pub fn replicated(&self) -> &Replicated<Group> {
        &self.0.replicated
    }

    /// Stops the member and waits for its threads. Must not be called from one of them.
    pub fn kill(&self) {
        self.replicated().raft().kill();
    }
}
