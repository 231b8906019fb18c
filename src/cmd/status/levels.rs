//! The versions and feature levels in `oarlock status`, and notes on what prevents the level from rising.

use std::collections::BTreeMap;

use oarlock_kvserver::{Level, LevelReport};
use oarlock_raft::PeerId;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_rpc::{Call, End as _, codec};
use oarlock_shards::GroupId;
use oarlock_shards::admin::messages::{CLUSTER_LEVELS, ClusterLevels, ClusterStatus, NodeLevels};
use oarlock_shards::node::FIRST;
use serde_json::{Value, json};

/// Asks the node at `end` for the levels of all nodes, without waiting.
pub(super) fn ask(end: &TcpEnd) -> Call {
    end.call(CLUSTER_LEVELS, Vec::new())
}

/// Each member's version and levels, or `None` for a member of which they are not known.
pub(super) struct Levels(BTreeMap<u64, Option<NodeLevels>>);

impl Levels {
    /// Waits for the reply to the request that [`ask`] has sent.
    pub(super) fn collect(cluster: &ClusterStatus, asked: Call) -> Self {
        let told = asked.wait().and_then(|bytes| codec::decode(&bytes).ok());
        Self::new(cluster, told.unwrap_or_default())
    }

    pub(super) fn new(cluster: &ClusterStatus, ClusterLevels(mut told): ClusterLevels) -> Self {
        Self(cluster.members.iter().map(|member| (member.id, told.remove(&member.id))).collect())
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
        if level < Level::OLDEST_SERVED {
            let served = Level::OLDEST_SERVED;
            notes.push(format!(
                "The cluster is at level {level}, and rises to {served} once it has a leader."
            ));
        } else if level < highest {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A node of this build, with the levels of its groups.
    fn node(hold: Option<Level>, levels: &[u32]) -> NodeLevels {
        let report = LevelReport::new(hold, Level::new(levels[0]));
        let groups = (1..).map(GroupId).zip(levels.iter().copied().map(Level::new)).collect();
        NodeLevels { report, groups }
    }

    fn levels<const N: usize>(nodes: [Option<NodeLevels>; N]) -> Levels {
        Levels((1..).zip(nodes).collect())
    }

    #[test]
    fn the_note_names_each_node_that_holds_back_the_level_and_the_fix() {
        let [mut new, mut old, mut held] =
            [None, None, Some(Level::FIVE)].map(|hold| node(hold, &[5]));
        old.report.version = "old".to_owned();
        new.report.highest = Level::new(99);
        held.report.highest = Level::new(99);
        let expected = "The cluster is at level 5, and rises to 99 when all nodes agree: \
             node 2 runs version old (upgrade it to the newest version); \
             node 3 holds level 5 (start it without `--hold-level`); \
             node 4 does not answer (start it, or if it is gone for good, type \
             `oarlock member remove 4`).";
        let nodes = [Some(new), Some(old), Some(held), None];
        assert_eq!(levels(nodes).notes(), [expected]);
    }

    #[test]
    fn a_cluster_below_the_served_levels_needs_only_a_leader() {
        let expected = "The cluster is at level 2, and rises to 5 once it has a leader.";
        assert_eq!(levels([Some(node(None, &[2])), None, None]).notes(), [expected]);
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
