//! The planner's output: its next action, the conditions that it waits for, and the operator's messages for both.

use std::collections::BTreeSet;
use std::fmt;

use oarlock_raft::PeerId;

use super::desired::PlacementStep;
use crate::config::GroupId;

/// The result of one run of the planner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The next thing to do.
    pub action: Option<Action>,
    /// The conditions that still keep the cluster from matching the desired placement, and for which the planner has no
    /// action.
    pub waits: Vec<Wait>,
}

/// An action for the leader of group 1 to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Changes the desired placement.
    Steer(PlacementStep),
    /// Cancels the slot migration, because a new group needs this node, which is unreachable.
    Withdraw(PeerId),
    /// Removes a drained node from the first group.
    Release(PeerId),
}

/// A condition that the planner must wait for, because it has no action that resolves it. The condition either clears
/// by itself, or needs an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wait {
    /// The group has no leader.
    Leader(GroupId),
    /// The group's replica on this node does not vote yet.
    Copy(GroupId, PeerId),
    /// The group has yet to commit a change of its members.
    Members(GroupId),
    /// The group needs a new replica, but must wait until other copies have finished.
    Turn(GroupId),
    /// The group needs this node, which does not answer.
    Silent(GroupId, PeerId),
    /// The planner needs this node's status report before it can place the group's replicas. The report has not arrived
    /// yet, but unlike with `Silent`, the node is not considered unreachable.
    Report(GroupId, PeerId),
    /// The group needs this node, which cannot take a replica.
    Unfit(GroupId, PeerId),
    /// The leaving node still has replicas.
    Drain(PeerId),
}

impl Plan {
    /// Whether no replica is being moved. This is also true if the plan only waits for nodes that are unreachable, or
    /// that cannot accept a replica.
    pub fn is_at_rest(&self) -> bool {
        let is_for_node = |wait: &Wait| matches!(wait, Wait::Silent(..) | Wait::Unfit(..));
        self.action.is_none() && self.waits.iter().all(is_for_node)
    }

    /// The nodes that are waited for because they have not answered.
    pub(crate) fn silent_nodes(&self) -> BTreeSet<PeerId> {
        let node_of =
            |wait: &Wait| if let Wait::Silent(_, node) = wait { Some(*node) } else { None };
        self.waits.iter().filter_map(node_of).collect()
    }

    /// Records that `nodes` have just replied to another call. The plan then waits for their reports, instead of
    /// calling them unreachable.
    pub(crate) fn note_answers_of(&mut self, nodes: &BTreeSet<PeerId>) {
        for wait in &mut self.waits {
            if let Wait::Silent(group, node) = *wait
                && nodes.contains(&node)
            {
                *wait = Wait::Report(group, node);
            }
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Steer(PlacementStep::Found(group, founding)) => {
                let nodes: Vec<_> = founding.processes.keys().map(ToString::to_string).collect();
                write!(f, "{group} is founded on the nodes {}", nodes.join(","))
            }
            Self::Steer(PlacementStep::Open(group)) => write!(f, "{group} is ready for its slots"),
            Self::Steer(PlacementStep::Adopt(group, _)) => {
                write!(f, "the controller looks after the replicas of {group}")
            }
            Self::Steer(PlacementStep::Add(group, node)) => {
                write!(f, "{group} gets a replica on node {node}")
            }
            Self::Steer(PlacementStep::Drop(group, replica)) => {
                write!(f, "{group} gives up its replica on node {replica}")
            }
            Self::Steer(PlacementStep::Replace { group, old, node }) => {
                write!(f, "{group} gets a replica on node {node} in place of that on node {old}")
            }
            Self::Steer(PlacementStep::Drain(_)) => write!(f, "nodes begin to leave"),
            Self::Steer(PlacementStep::Forget(node)) => write!(f, "node {node} has left"),
            Self::Withdraw(node) => {
                write!(f, "a new group needs node {node}, which does not answer")
            }
            Self::Release(node) => write!(f, "node {node} has no replica left, and is removed"),
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader(group) => {
                write!(
                    f,
                    "{group} waits for a leader: most of its replicas must run, with their folders"
                )
            }
            Self::Copy(group, node) => write!(f, "{group} is being copied to node {node}"),
            Self::Members(group) => write!(f, "{group} is changing its members"),
            Self::Turn(group) => write!(f, "{group} gets a replica when other copies are done"),
            Self::Silent(group, node) => write!(
                f,
                "{group} waits for node {node}, which does not answer: start it, or type \
                 `oarlock member remove {node}`"
            ),
            Self::Report(group, node) => write!(f, "{group} waits for a report of node {node}"),
            Self::Unfit(group, node) => write!(
                f,
                "{group} waits for node {node}, whose disk is full or was lost: see `oarlock health`"
            ),
            Self::Drain(node) => write!(
                f,
                "node {node} leaves once it has no replica; `oarlock group cancel` keeps it"
            ),
        }
    }
}
