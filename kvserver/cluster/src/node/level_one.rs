//! Everything that a node with several groups does differently while its cluster is at feature level 1.
//!
//! At level 1 the controller does not store which nodes should host which replicas, so the planner, which makes that
//! decision, does not run. Instead, every group has a replica on every node, and copies each membership change of
//! group 1. After the level is raised, a group keeps doing so until the planner has taken control of it.

use oarlock_kvserver::Level;

use super::local_groups::LocalGroups;
use super::messages::{ShardCommand, ShardOutput};
use crate::controller::cluster::GroupChange;
use crate::placement::Placement;
use crate::replicas::desired::encode_voters;
use crate::replicas::duties::change_at_level_one;
use crate::replicas::plan::Wait;

impl LocalGroups {
    fn is_at_level_one(&self) -> bool {
        self.first.level() < Level::TWO
    }

    /// Whether the planner is active. It then decides which nodes host replicas, and moves the replicas off a node
    /// before the node is removed.
    pub(super) fn has_planner(&self) -> bool {
        !self.is_at_level_one()
    }

    /// Fails, with a message for the operator, if the cluster's feature level does not support `change`. May block
    /// while it queries the other nodes.
    pub(super) fn check_level_for(&self, change: &GroupChange) -> Result<(), String> {
        let needs_planner = matches!(change, GroupChange::Replicas(_) | GroupChange::Cancel);
        if needs_planner && self.is_at_level_one() {
            self.first.check_level_afresh(Level::TWO)?;
            return Err("the cluster is rising to level 2; try again".to_owned());
        }
        Ok(())
    }

    /// Fails if a group other than group 1 is known to be unable to reach the feature level `needed`.
    pub(super) fn check_level_of_other_groups(&self, needed: Level) -> Result<(), String> {
        // The fast path, which nearly every command takes.
        if self.lowest_level_of_members() >= needed {
            return Ok(());
        }
        // Ignore the levels of the local replicas in this case. A replica that was just created on this node reports
        // level 1 until it has caught up, although its group is at a higher level.
        if self.first.level() >= needed && self.has_planner_taken_all_groups() {
            return Ok(());
        }
        self.other_servers().iter().try_for_each(|other| other.client().check_level(needed))
    }

    fn has_planner_taken_all_groups(&self) -> bool {
        let view = self.view.get();
        let is_taken = |group| view.replica_set(group).is_some() || !view.is_open(group);
        view.groups().into_iter().skip(1).all(is_taken)
    }

    /// At feature level 1, returns the member addresses for a new group. These are all voters of the cluster, which
    /// bootstrap the group together. Returns `None` at higher levels.
    pub(super) fn new_members_at_level_one(&self) -> Option<Vec<String>> {
        self.is_at_level_one().then(|| encode_voters(&self.cluster_members()))
    }

    /// At feature level 1, returns whether every other group has the same voters as group 1. Returns `None` at higher
    /// levels.
    pub(super) fn have_groups_followed_at_level_one(&self) -> Option<bool> {
        if !self.is_at_level_one() {
            return None;
        }

        let nodes = self.cluster_members();
        let has_followed = |group| {
            let Some(server) = self.server(group) else { return false };
            let members = server.replicated().raft().configuration();
            !members.is_joint() && change_at_level_one(&nodes, &members).is_none()
        };
        Some(self.view.get().groups().into_iter().skip(1).all(has_followed))
    }

    /// At level 1, reports each group of `placement` that has no leader. At higher levels the planner reports that.
    pub(super) fn waits_at_level_one(&self, placement: &Placement) -> Vec<Wait> {
        if !self.is_at_level_one() {
            return Vec::new();
        }
        let groups = placement.groups().into_iter();
        groups.filter(|group| self.leader(*group).is_none()).map(Wait::Leader).collect()
    }

    /// Whether this node is at feature level 1, and has the same assignment of slots to groups as the leader of
    /// group 1. Blocks while it asks that leader.
    ///
    /// A node normally uses Raft's read index to find out whether it has caught up, but a leader of Oarlock's first
    /// release does not provide one. An equal slot assignment has to serve as the evidence instead.
    pub(super) fn has_caught_up_at_level_one(&self) -> bool {
        if !self.is_at_level_one() {
            return false;
        }
        let output = self.clients.ask_controller(&ShardCommand::Placement);
        let own = &self.view.get().controller.placement;
        matches!(output, Ok(ShardOutput::Placement(placement)) if placement == *own)
    }
}
