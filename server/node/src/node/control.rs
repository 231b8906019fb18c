//! What an operator does with one node: watch its status, and stop it.

use std::time::Duration;

use oarlock_raft::{
    HealthIssue, LeadershipTransferError, PeerId, Replicated, StateMachine, Status, Stopped,
};

use super::Node;
use crate::other_cluster::other_cluster;

/// # Operation
impl<M: StateMachine> Node<M> {
    /// This node's view of its cluster. Watch [`trouble`](Status::trouble) at every node: it is set while
    /// something needs an operator, and [`HealthIssue::explain`] says what to do. That includes a full disk, and a
    /// node that has stopped.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// let status = node.status();
    /// if let Some(trouble) = &status.trouble {
    ///     eprintln!("{}", trouble.explain(status.id, &status.configuration));
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn status(&self) -> Status {
        // Check for a stop first, so that a status which reports one never has the role of a leader.
        let stopped = self.stopped().map(|it| HealthIssue::Stopped { reason: it.0 });
        let mut status = self.replicated.status();
        let disk_full = (!status.has_room).then_some(HealthIssue::DiskFull);
        let diverged = || self.replicated.is_quarantined().then_some(HealthIssue::Diverged);
        let foreign_nodes = self.server.as_ref().map(|server| server.foreign_peers().ids());
        let other_cluster =
            || other_cluster(self.replicated.raft(), foreign_nodes.unwrap_or_default());
        status.trouble =
            stopped.or(status.trouble).or_else(diverged).or_else(other_cluster).or(disk_full);
        status
    }

    /// Why this node has stopped, if it has.
    ///
    /// A node stops by itself if its disk fails, if `apply` or one of its threads panics, or if it is removed from its
    /// cluster. The process keeps running, and can wait for the [stop signal](oarlock_raft::Raft::stop_signal).
    pub fn stopped(&self) -> Option<Stopped> {
        self.replicated.raft().stopped()
    }

    /// Transfers the leadership to another voter, and returns its id.
    ///
    /// Call this before [`stop`](Self::stop), so that the other nodes need not wait for an election timeout. Fails if
    /// this node is not the leader, or has no successor.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// match node.transfer_leadership(Duration::from_secs(1)) {
    ///     Ok(successor) => println!("node {successor} leads now"),
    ///     Err(error) => println!("no transfer: {error}"),
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn transfer_leadership(
        &self,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.replicated.transfer_leadership(timeout)
    }

    /// Stops the node and joins its threads, so a callback must not call this. Waiting callers get
    /// an error.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// node.stop();
    /// assert!(node.stopped().is_some());
    /// assert!(matches!(node.status().trouble, Some(HealthIssue::Stopped { .. })));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stop(&self) {
        if let Some(server) = &self.server {
            server.shutdown();
        }
        self.replicated.kill();
    }

    /// This node's local replica. Calls on it are never forwarded to the leader.
    ///
    /// It reports [leader changes](Replicated::leadership), takes [snapshots](Replicated::take_snapshot) on request,
    /// and provides the [replica comparisons](Replicated::wait_for_comparison) of a state machine that has a
    /// [`view`](StateMachine::view).
    pub fn replicated(&self) -> &Replicated<M> {
        &self.replicated
    }
}
