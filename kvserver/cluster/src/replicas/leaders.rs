//! Spreads the leaders of the groups over the nodes, as evenly as their replicas allow.
//!
//! The assignment does not depend on which nodes are up. So all nodes that have the same desired placement of the
//! replicas compute the same assignment.
//!
//! A leader does not transfer its leadership to the assigned node while that node's replica is far behind in applying
//! the log. As the new leader, that replica could not reply to clients until it had caught up
//! (`raft/src/rules/apply_lag.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use oarlock_raft::{Configuration, Index, PeerId};

use super::plan::Plan;
use super::planner::PlannerInput;
use crate::config::{FIRST, GroupId};

/// Leadership is transferred only to a member that lacks at most this many committed entries.
const LAG_ENTRIES_MAX: u64 = 64;
/// Leadership is transferred only to a member that has replied to the leader within this time.
const SILENCE_MAX: Duration = Duration::from_millis(250);

/// Whether a leader with this `commit_index` may pass its leadership to a member that has the log up to
/// `match_index`, and has not answered for `silence`.
pub fn is_caught_up(commit_index: Index, match_index: Index, silence: Duration) -> bool {
    match_index > 0 && match_index + LAG_ENTRIES_MAX >= commit_index && silence < SILENCE_MAX
}

/// The voter on the node `preferred`, unless that is the leader `me` itself.
pub fn successor_on(preferred: PeerId, me: PeerId, members: &Configuration) -> Option<PeerId> {
    members.voters().iter().copied().find(|voter| voter.node() == preferred && *voter != me)
}

impl PlannerInput<'_> {
    /// The node to which each group's leadership should be transferred now. The map is empty while slots or replicas
    /// are moving.
    pub fn due_leaders(
        &self,
        plan: &Plan,
        first_leader: Option<PeerId>,
    ) -> BTreeMap<GroupId, PeerId> {
        let may_spread = plan.is_at_rest() && self.controller.placement.next.is_none();
        first_leader.filter(|_| may_spread).map_or_default(|it| self.preferred_leaders(it))
    }

    /// The node that should lead each group. The leadership of group 1 is never moved, so it stays with its current
    /// leader, `first_leader`. It counts towards that node's load only if group 1 owns slots.
    pub fn preferred_leaders(&self, first_leader: PeerId) -> BTreeMap<GroupId, PeerId> {
        let has_slots = self.controller.placement.groups().contains(&FIRST);
        let mut nodes: Vec<PeerId> =
            (self.nodes.voters() - &self.desired().leaving).into_iter().collect();
        let start = nodes.iter().position(|node| has_slots && *node == first_leader);
        nodes.rotate_left(start.unwrap_or(0));

        let mut matching = LeaderMatching::default();
        for group in self.controller.placement.groups() {
            let candidates =
                nodes.iter().copied().filter(|node| match self.desired().groups.get(&group) {
                    _ if group == FIRST => *node == first_leader,
                    replica_set => replica_set
                        .is_none_or(|replica_set| replica_set.replica_on(*node).is_some()),
                });
            matching.assign(group, candidates.collect());
        }
        matching.leaders
    }
}

#[derive(Default)]
struct LeaderMatching {
    candidates: BTreeMap<GroupId, Vec<PeerId>>,
    leaders: BTreeMap<GroupId, PeerId>,
}

impl LeaderMatching {
    /// Assigns the leadership of `group` to one of its `candidates`.
    ///
    /// This is an augmenting path search, as in bipartite matching. A candidate that takes `group` may pass a group
    /// that it already leads to another node, which may do the same in turn. Of all nodes that such a chain can reach,
    /// the one that leads the fewest groups ends up with one more.
    fn assign(&mut self, group: GroupId, candidates: Vec<PeerId>) {
        self.candidates.insert(group, candidates);

        // Breadth-first search for the nodes that could lead one more group, each with the group that it would receive.
        let mut reached: Vec<(PeerId, GroupId)> = Vec::new();
        let mut to_pass_on = VecDeque::from([group]);
        while let Some(group) = to_pass_on.pop_front() {
            for &node in &self.candidates[&group] {
                if reached.iter().all(|(known, _)| *known != node) {
                    reached.push((node, group));
                    to_pass_on.extend(self.led_by(node));
                }
            }
        }

        let mut next = reached.iter().min_by_key(|(node, _)| self.led_by(*node).count());
        while let Some(&(node, group)) = next {
            let former = self.leaders.insert(group, node);
            next = reached.iter().find(|(node, _)| Some(*node) == former);
        }
    }

    fn led_by(&self, node: PeerId) -> impl Iterator<Item = GroupId> {
        self.leaders.iter().filter(move |(_, leader)| **leader == node).map(|(group, _)| *group)
    }
}
