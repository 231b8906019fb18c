//! How the leader of group 1 handles a membership change that removes nodes.
//!
//! The leader first applies the rest of the change, such as additions. Then it marks the nodes to be removed as
//! *leaving*. The replica planner moves the replicas of a leaving node to other nodes (*drains* it), and finally
//! removes the node.

use std::collections::BTreeSet;

use oarlock_raft::{Change, ChangeError, PeerId};

use super::desired::PlacementStep;
use super::planner::PlannerInput;
use crate::config::GroupId;
use crate::mistake::mistake;

impl PlannerInput<'_> {
    /// Returns the part of `change` that group 1 applies before the replicas are moved off the leaving nodes. That is
    /// everything except the removal of voters. Returns `None` if group 1 may apply the whole change at once.
    pub fn before_drain(&self, change: &Change) -> Result<Option<Change>, ChangeError> {
        let leaving = self.voters_removed_by(change);
        let groups = self.controller.groups();
        if leaving.is_empty() || groups.len() == 1 || mistake!(LeavesFirstGroupFirst) {
            return Ok(None);
        }
        change.check(self.nodes)?;

        // If the change replaces failed nodes, apply it at once. Adding the new node first would increase the quorum of
        // group 1 while the failed node cannot vote.
        //
        // However, `is_fit` is also false for a node with a full disk, which still votes and may hold a group's only
        // replica. So this shortcut also requires that every other group has a majority without the leaving nodes.
        let are_spare = groups.into_iter().skip(1).all(|group| self.can_spare(group, &leaving));
        let are_broken = !leaving.iter().any(|node| self.is_fit(*node));
        if !change.add.is_empty() && are_spare && are_broken {
            return Ok(None);
        }
        Ok(Some(Change { remove: &change.remove - &leaving, ..change.clone() }))
    }

    /// Returns the step that marks the nodes that `change` removes as leaving, so that their replicas are moved away.
    /// Returns `None` if they are already marked. Fails unless a majority of the remaining nodes is reachable and able
    /// to host replicas.
    pub fn begin_drain(&self, change: &Change) -> Result<Option<PlacementStep>, ChangeError> {
        let leaving = self.voters_removed_by(change);
        if leaving.is_subset(&self.desired().leaving) {
            return Ok(None);
        }

        let staying = &(self.nodes.voters() - &leaving) - &self.desired().leaving;
        let voters = staying.len();
        let reachable = staying.into_iter().filter(|node| self.is_fit(*node)).count();
        match voters {
            0 => Err(ChangeError::NoVoters),
            _ if reachable > voters / 2 => Ok(Some(PlacementStep::Drain(leaving))),
            _ => Err(ChangeError::Unreachable { voters, reachable }),
        }
    }

    /// Whether replica placement has converged after the last change of the cluster's nodes.
    pub fn have_groups_followed(&self) -> bool {
        let is_unheard = |node: &PeerId| self.observed().is_unheard(*node);
        let has_all_reports =
            self.controller.groups().len() == 1 || !self.nodes.voters().iter().any(is_unheard);
        has_all_reports && self.plan().is_at_rest()
    }

    /// Whether `group` has a leader, and a majority of reachable, intact voters outside `nodes`.
    fn can_spare(&self, group: GroupId, nodes: &BTreeSet<PeerId>) -> bool {
        let counts = |voter: PeerId| {
            let report = self.observed().replica(group, voter, self.now);
            !nodes.contains(&voter.node()) && report.is_some_and(|report| !report.is_lost)
        };
        self.members(group).is_some_and(|members| members.has_majority(counts))
    }

    fn voters_removed_by(&self, change: &Change) -> BTreeSet<PeerId> {
        &change.remove & self.nodes.voters()
    }
}
