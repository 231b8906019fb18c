//! A node's status, with everything that needs an operator.

use oarlock_raft::{HealthIssue, StateMachine, Status};

use super::Node;
use crate::other_cluster::other_cluster;

impl<M: StateMachine> Node<M> {
    /// This node's view of its cluster. Watch [`trouble`](Status::trouble) at every node: it is set while
    /// something needs an operator, and [`HealthIssue::explain`] says what to do.
    pub fn status(&self) -> Status {
        let mut status = self.replicated.status();
        let diverged = || self.replicated.is_quarantined().then_some(HealthIssue::Diverged);
        let dialers = self.server.as_ref().map(|server| server.foreign_peers().ids());
        let other_cluster = || other_cluster(self.replicated.raft(), dialers.unwrap_or_default());
        status.trouble = status.trouble.or_else(diverged).or_else(other_cluster);
        status
    }
}
