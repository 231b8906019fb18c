//! Adds and removes nodes in a cluster with several groups.
//!
//! A new node joins group 1 first, and the planner then assigns it replicas of other groups. Removal works in the
//! opposite order: the node is marked as leaving, the planner moves its replicas away (*drains* it), and only then
//! removes it from group 1.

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
            // Until this node has caught up with group 1, it may not know that there are other groups to drain.
            if !self.host.is_current() {
                return Ok(ChangeState::Committing(nodes));
            }
            if self.has_planner()
                && let Some(state) = self.look(|input| self.drain(input, change))
            {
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

    /// Takes the next step of a `change` that removes voters. Returns `None` if the first group may make
    /// the change at once.
    fn drain(
        &self,
        input: PlannerInput<'_>,
        change: &Change,
    ) -> Option<Result<ChangeState, ChangeError>> {
        // Wait for every node's first report, because a node without one would be treated as failed.
        let is_surveyed = input.controller.groups().len() > 1;
        if is_surveyed && input.nodes.voters().iter().any(|it| input.awaits_first_report(*it)) {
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

    /// Whether the other groups have finished following the last change of the nodes.
    pub(super) fn have_groups_followed(&self) -> bool {
        self.have_groups_followed_at_level_one()
            .unwrap_or_else(|| self.look(|input| input.have_groups_followed()))
    }

    /// See [`ShardedNode::is_needed`](super::ShardedNode::is_needed).
    pub(super) fn is_needed(&self) -> Option<bool> {
        let view = self.view.get();
        let mut has_leader = None;
        for (group, member) in self.members() {
            let raft = member.server.replicated().raft();
            // A drained node's replicas have already been removed from their groups, although they may not know it.
            let is_drained = view.replica_set(group).is_some_and(|it| it.has_dropped(member.id));
            let has_left = view.controller.has_left(group);
            if raft.stopped().is_none() && !is_drained && !has_left {
                *has_leader.get_or_insert(false) |= raft.hears_leader();
            }
        }
        has_leader
    }
}
