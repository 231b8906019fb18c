//! The versions and feature levels in `oarlock status`, and notes on what prevents the level from rising.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_cli::access::Connector;
use oarlock_kvserver::{Level, LevelReport};
use oarlock_raft::PeerId;
use oarlock_rpc::tcp::{Identity, TcpEnd};
use oarlock_rpc::{Call, End as _, codec};
use oarlock_server::admin::messages::{
    CLUSTER_LEVELS, ClusterLevels, ClusterStatus, MemberReport, NodeLevels,
};
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use serde_json::{Value, json};

/// How long to wait for a member's reply. The member itself waits up to two seconds for its peers, so this must be
/// longer.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the node at `end` for the levels of all nodes, without waiting.
pub(super) fn ask(end: &TcpEnd) -> Call {
    end.call(CLUSTER_LEVELS, Vec::new())
}

fn answer_of(call: Call) -> Option<ClusterLevels> {
    codec::decode(&call.wait()?).ok()
}

/// Each member's version and levels, or `None` for a member of which they are not known.
pub(super) struct Levels(BTreeMap<u64, Option<NodeLevels>>);

impl Levels {
    /// Collects the versions and feature levels of all members. `asked` is the pending request that `ask` has sent to
    /// one node. A node that runs release 0.1.0 does not support that request, and in that case it is sent to the other
    /// members at their client addresses.
    pub(super) fn collect(cluster: &ClusterStatus, asked: Call, connector: &Connector) -> Self {
        if let Some(told) = answer_of(asked) {
            return Self::new(cluster, told);
        }

        let connect = |member: &MemberReport| {
            let identity = Identity { cluster_id: cluster.cluster_id, node_id: member.id };
            let mut options = connector.end_options(client_addr(member)?).insist_on(identity);
            options.call_timeout = MEMBER_TIMEOUT;
            Some((member.id, TcpEnd::connect(options).ok()?))
        };
        let others = cluster.members.iter().filter(|member| member.id != cluster.asked);
        let ends: BTreeMap<u64, TcpEnd> = others.filter_map(connect).collect();
        let calls: Vec<Call> = ends.values().map(ask).collect();
        if let Some(told) = calls.into_iter().find_map(answer_of) {
            return Self::new(cluster, told);
        }

        // No node reported any levels. A node that received the request must therefore run release 0.1.0. Nothing is
        // known about the nodes that could not be reached, so remove them from the result.
        let mut levels = Self::new(cluster, ClusterLevels::default());
        levels.0.retain(|id, node| {
            node.is_none() || *id == cluster.asked || ends.get(id).is_some_and(TcpEnd::is_connected)
        });
        levels
    }

    /// A member that reported its status but not its levels is assumed to run release 0.1.0.
    pub(super) fn new(cluster: &ClusterStatus, ClusterLevels(mut told): ClusterLevels) -> Self {
        let first_release_levels = || NodeLevels {
            report: LevelReport::of_first_release(),
            groups: BTreeMap::from([(FIRST, Level::ONE)]),
        };
        let levels_of = |member: &MemberReport| {
            let old = || member.status.is_some().then(first_release_levels);
            (member.id, told.remove(&member.id).or_else(old))
        };
        Self(cluster.members.iter().map(levels_of).collect())
    }

    /// The table cells with the version and the feature level of node `id`. If the node's groups are at different
    /// levels, the second cell lists the level of each group.
    pub(super) fn cells(&self, id: u64) -> Option<[String; 2]> {
        let NodeLevels { report, groups } = self.0.get(&id)?.as_ref()?;
        let mut levels: Vec<String> = groups.values().map(Level::to_string).collect();
        if levels.iter().all(|level| *level == levels[0]) {
            levels.truncate(1);
        }
        Some([report.version.clone(), levels.join(",")])
    }

    /// Adds the versions, the levels and the notes to the JSON of a [`ClusterStatus`].
    pub(super) fn add_to(&self, cluster: &mut Value) {
        for member in cluster["members"].as_array_mut().into_iter().flatten() {
            let node = member["id"].as_u64().and_then(|id| self.0.get(&id)?.as_ref());
            let report = node.map(|node| &node.report);
            member["version"] = json!(report.map(|report| &report.version));
            member["level"] = json!(report.map(|report| report.level));
            member["highest_level"] = json!(report.map(|report| report.highest));
            member["hold_level"] = json!(report.and_then(|report| report.hold));
            member["group_levels"] = json!(node.map(|node| &node.groups));
        }

        let groups = self.group_levels();
        cluster["level"] = json!(groups.get(&FIRST));
        cluster["group_levels"] = json!(groups);
        cluster["level_notes"] = json!(self.notes());
    }

    /// Explains to the operator why the cluster or one of its groups is still below the highest feature level. Also
    /// reports any node whose `--hold-level` has no effect because the cluster is already above that level.
    pub(super) fn notes(&self) -> Vec<String> {
        let groups = self.group_levels();
        let Some(&level) = groups.get(&FIRST) else { return Vec::new() };
        let mut notes = Vec::new();

        let highest = self.reports().filter_map(|(_, report)| Some(report?.highest));
        let highest = highest.fold(Level::HIGHEST, Level::max);
        if level < highest {
            notes.push(match LevelReport::obstacles(highest, self.reports()) {
                Some(obstacles) => format!(
                    "The cluster is at level {level}, and rises to {highest} when all nodes agree: \
                     {obstacles}."
                ),
                None => {
                    format!("All nodes agree to level {highest}; the leader is about to raise it.")
                }
            });
        }

        for (group, behind) in groups.iter().filter(|(_, group_level)| **group_level < level) {
            notes.push(format!(
                "Group {} is at level {behind}, and rises to {level} once it has a leader and only \
                 members of group 1; see `oarlock group list`.",
                group.0
            ));
        }

        for (id, report) in self.reports() {
            if let Some(hold) = report.and_then(|report| report.hold).filter(|hold| *hold < level) {
                notes.push(format!(
                    "Node {id} holds level {hold} in vain: the cluster is at level {level}, and \
                     cannot go back. Remove its `--hold-level`."
                ));
            }
        }
        notes
    }

    fn reports(&self) -> impl Iterator<Item = (PeerId, Option<&LevelReport>)> {
        self.0.iter().map(|(id, node)| (PeerId(*id), node.as_ref().map(|node| &node.report)))
    }

    /// The level of each group: the highest that any node has applied.
    fn group_levels(&self) -> BTreeMap<GroupId, Level> {
        let mut groups = BTreeMap::new();
        for (&group, &level) in self.0.values().flatten().flat_map(|node| &node.groups) {
            let highest = groups.entry(group).or_insert(level);
            *highest = level.max(*highest);
        }
        groups
    }
}

/// The client address of a member that has answered.
///
/// The address that the member reports for itself is preferred. A member that listens on all interfaces reports only a
/// port, and then the address that the queried node has for it is used.
fn client_addr(member: &MemberReport) -> Option<&str> {
    let own = member.status.as_ref()?.members.iter().find(|own| own.id.0 == member.id);
    let own = own.and_then(|own| own.client_addr.as_deref()).filter(|addr| !addr.starts_with(':'));
    own.or(member.client_addr.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node of this build, with the levels of its groups.
    fn node(hold: Option<Level>, levels: &[u32]) -> NodeLevels {
        let mut report = LevelReport::of_first_release();
        report.highest = Level::HIGHEST;
        report.hold = hold;
        let groups = (1..).map(GroupId).zip(levels.iter().copied().map(Level::new)).collect();
        NodeLevels { report, groups }
    }

    fn levels<const N: usize>(nodes: [Option<NodeLevels>; N]) -> Levels {
        Levels((1..).zip(nodes).collect())
    }

    #[test]
    fn the_note_names_each_node_that_holds_back_the_level_and_the_fix() {
        let old = NodeLevels { report: LevelReport::of_first_release(), ..node(None, &[1]) };
        let held = node(Some(Level::ONE), &[1]);
        let expected = "The cluster is at level 1, and rises to 5 when all nodes agree: \
             node 2 runs version 0.1.0 (upgrade it to 0.5.0); \
             node 3 holds level 1 (start it without `--hold-level`); \
             node 4 does not answer (start it, or if it is gone for good, type \
             `oarlock member remove 4`).";
        let nodes = [Some(node(None, &[1])), Some(old), Some(held), None];
        assert_eq!(levels(nodes).notes(), [expected]);
    }

    #[test]
    fn at_the_highest_level_only_a_lagging_group_or_a_late_hold_gets_a_note() {
        let lagging_node = Some(node(None, &[1, 1]));
        assert!(levels([Some(node(None, &[5, 5])), lagging_node, None]).notes().is_empty());

        let levels = levels([Some(node(Some(Level::ONE), &[5, 1]))]);
        let notes = levels.notes();
        assert!(notes[0].starts_with("Group 2 is at level 1"), "{notes:?}");
        assert!(notes[1].starts_with("Node 1 holds level 1 in vain"), "{notes:?}");
        assert_eq!(levels.cells(1).unwrap()[1], "5,1");
    }
}
