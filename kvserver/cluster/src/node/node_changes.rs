//! Adds and removes nodes in a cluster with several groups.
//!
//! A new node first joins group 1, which has a replica on every node. The planner, which decides where replicas go,
//! then assigns the node replicas of other groups. Removal works in the opposite order. The node is marked as leaving,
//! the planner moves its replicas away (*drains* it), and only then is it removed from group 1.

use oarlock_raft::{Change, ChangeError, ChangeState, Stopped};

use super::local_groups::LocalGroups;
use super::messages::ShardCommand;
use crate::config::FIRST;
use crate::replicas::planner::PlannerInput;

impl LocalGroups {
    /// See [`ShardedNode::pursue_change`](super::ShardedNode::pursue_change).
    pub(super) fn pursue_change(&self, change: &Change) -> Result<ChangeState, ChangeError> {
        let raft = self.first.replicated().raft();
        let nodes = self.cluster_members();
        let removes_voter = change.remove.iter().any(|node| nodes.voters().contains(node));
        if removes_voter && self.leads(FIRST) {
            // Wait until this node has caught up with group 1. Until then it may not know of other groups whose
            // replicas must first be moved off the leaving node.
            if !self.host.is_current() {
                return Ok(ChangeState::Committing(nodes));
            }
            if let Some(state) = self.look(|input| self.drain(input, change)) {
                return state;
            }
        }

        let changes_voters = !change.add.is_empty() || !change.remove.is_empty();
        match raft.pursue_change(change) {
            Ok(ChangeState::Done(nodes)) if changes_voters && !self.have_groups_followed() => {
                Ok(ChangeState::Committing(nodes))
            }
            Err(ChangeError::Stopped(why))
                if why == Stopped::removed().0 && self.is_needed().is_some() =>
            {
                Ok(ChangeState::Committing(nodes))
            }
            outcome => outcome,
        }
    }

    /// Takes the next step of a membership `change` that removes voters, whose replicas of other groups must be moved
    /// away first. Returns `None` if there is no need for that, and group 1 may apply the change at once.
    fn drain(
        &self,
        input: PlannerInput<'_>,
        change: &Change,
    ) -> Option<Result<ChangeState, ChangeError>> {
        // Wait for every node's first report, because a node without one would be treated as failed.
        let needs_reports = input.controller.groups().len() > 1;
        if needs_reports && input.nodes.voters().iter().any(|it| input.awaits_first_report(*it)) {
            return Some(Ok(ChangeState::Committing(input.nodes.clone())));
        }

        let before = input.before_drain(change).transpose()?;
        Some(before.and_then(|before| {
            let state = self.first.replicated().raft().pursue_change(&before)?;
            if !matches!(state, ChangeState::Done(_)) {
                return Ok(state);
            }
            if let Some(step) = input.begin_drain(change)? {
                let version = input.desired().version;
                self.clients.call(FIRST, &ShardCommand::Reconcile { version, step }, drop);
            }
            Ok(ChangeState::Committing(input.nodes.clone()))
        }))
    }

    /// Whether the other groups have finished the membership changes that result from the last addition or removal of a
    /// node.
    pub(super) fn have_groups_followed(&self) -> bool {
        self.look(|input| input.have_groups_followed())
    }

    /// See [`ShardedNode::is_needed`](super::ShardedNode::is_needed).
    pub(super) fn is_needed(&self) -> Option<bool> {
        let view = self.view.get();
        let mut has_leader = None;
        for (group, member) in self.members() {
            let raft = member.server.replicated().raft();
            // Skip a replica that the controller has dropped. By the time a node leaves group 1, such a replica has
            // already been removed from its group, although the replica itself may not have learned that.
            let is_drained = view.replica_set(group).is_some_and(|it| it.has_dropped(member.id));
            let has_left = view.controller.has_left(group);
            if raft.stopped().is_none() && !is_drained && !has_left {
                *has_leader.get_or_insert(false) |= raft.hears_leader();
            }
        }
        has_leader
    }
}
