//! A node's view of the cluster: what it knows about all members of all groups. This is the input of
//! the health assessment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::NodeStatus;
use oarlock_raft::{Configuration, Consistency, PeerId, RoundId, Verdict};
use oarlock_shards::node::{Overview, SlotOwnership};
use oarlock_shards::{GroupId, Slots};
use serde::{Deserialize, Serialize};

use super::finding::Finding;

/// The number of the first group, whose members are the nodes of the cluster.
pub(crate) const FIRST: u64 = oarlock_shards::node::FIRST.0;

/// The state that a node reports about itself. It is sent as JSON, so that later versions can add fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    /// `None` if the node has sent no report. In that case, only the statuses of its replicas are
    /// known.
    pub(crate) version: Option<String>,
    pub(crate) is_stopping: bool,
    /// `None` unless a tool has asked for the node's turn to stop.
    pub(crate) stop_stage: Option<StopStage>,
    /// Whether a tool is waiting for permission to stop this node, or has been given it because the whole cluster is
    /// shutting down.
    pub(crate) asks_to_stop: bool,
    /// The nodes that this node considers down. `None` if it has sent no report.
    pub(crate) unheard: Option<BTreeSet<u64>>,
    /// All groups that the node knows of, each with the number of its slots.
    pub(crate) slots: BTreeMap<u64, usize>,
    /// The node's replica of each group that it runs.
    pub(crate) members: BTreeMap<u64, MemberReport>,
    pub(crate) resources: Option<Resources>,
    /// The findings that only this node can detect.
    pub(crate) findings: Vec<Finding>,
    pub(crate) advice: Vec<String>,
    /// The address of the bucket that the node's backups go to. `None` with a directory.
    pub(crate) backup_bucket: Option<String>,
    /// The setting `maxmemory`, as far as the node has applied it. 0 means no limit.
    pub(crate) maxmemory: u64,
    /// `None` if the node runs without `--members`.
    pub(crate) listing: Option<Listing>,
    /// The node's `--replace-after`. Only the value at the leader of the first group takes effect.
    pub(crate) replace_after: Option<Duration>,
    /// Whether the node runs without `--zone`.
    pub(crate) lacks_zone: bool,
    /// The nodes that only appear to be down or to have lost their data, because they and other nodes refuse each
    /// other. That happens if they belong to different clusters, or have different secrets. One of the `findings`
    /// reports the conflict.
    pub(crate) apart: BTreeSet<u64>,
    /// The size of the snapshots in the node's directory, including one that it is still receiving.
    pub(crate) snapshot_bytes: u64,
}

impl NodeReport {
    /// Whether the node considers `peer` down. `None` if its version does not report that.
    pub(crate) fn misses(&self, peer: u64) -> Option<bool> {
        self.unheard.as_ref().map(|unheard| unheard.contains(&peer))
    }
}

/// The stage of a node's request for permission to stop (see `stop_turn`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StopStage {
    /// The node has not announced its intention to stop yet, so the other nodes may still count on it for their
    /// majorities.
    Waiting,
    /// The node has announced its intention to stop. It gets permission unless its next poll of the other nodes shows a
    /// conflicting announcement.
    Claimed,
    Granted,
}

/// What a node with `--members` knows of its list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Listing {
    /// The listed peer addresses. `None` if the last look-up has failed.
    pub(crate) addresses: Option<BTreeSet<String>>,
    /// How many nodes it expects.
    pub(crate) expect: usize,
    /// The listed addresses at which a node of another cluster answers.
    pub(crate) strangers: BTreeSet<String>,
}

/// A node's report on its replica of one group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MemberReport {
    pub(crate) status: NodeStatus,
    /// How long the current write to the log has been running.
    pub(crate) writing_for: Duration,
    pub(crate) tenure: Option<SlotOwnership>,
    pub(crate) integrity: Integrity,
    /// The name of the long command that the member is executing, and for how long it has done so.
    pub(crate) long_command: Option<(String, Duration)>,
    /// The largest data size that the group's disks have space for, in bytes. It is set only if the data exceeds that
    /// size.
    pub(crate) exceeded_disk_limit: Option<u64>,
    /// An explanation, if the node has too little memory for a limit that the operator has configured.
    pub(crate) lack_of_memory: Option<String>,
}

impl MemberReport {
    /// The report of a member of which only the `status` is known.
    pub(crate) fn from_status(status: NodeStatus) -> Self {
        Self {
            status,
            writing_for: Duration::ZERO,
            integrity: Integrity::default(),
            tenure: None,
            long_command: None,
            exceeded_disk_limit: None,
            lack_of_memory: None,
        }
    }
}

/// What one replica knows from its group's consistency checks, in which the replicas compare digests (hashes) of their
/// data.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Integrity {
    /// Whether the member's own state has diverged.
    pub(crate) is_diverged: bool,
    /// A sentence for each of its damaged files.
    pub(crate) damaged_files: Vec<String>,
    /// The latest comparison that it knows of.
    pub(crate) round: Option<RoundId>,
    /// The nodes whose replicas diverged according to that comparison, and that are still members.
    pub(crate) diverged: Vec<u64>,
    /// The nodes whose replicas differed in that comparison without a majority showing which one is right, and that are
    /// still members.
    pub(crate) disputed: Vec<u64>,
}

impl Integrity {
    /// Summarises a replica's `consistency`, ignoring replicas that are not among the current `members`.
    pub(crate) fn of(consistency: Consistency, members: &Configuration) -> Self {
        let Consistency { is_diverged, damaged_files, latest, .. } = consistency;
        let with = |verdict: Verdict| {
            let replicas = latest.iter().flat_map(|comparison| &comparison.replicas);
            replicas.filter(move |it| it.verdict == verdict && members.is_member(it.id))
        };
        let first = with(Verdict::Disputed).next();
        let still_differ =
            with(Verdict::Disputed).any(|it| Some(&it.outcome) != first.map(|it| &it.outcome));
        let disputed = with(Verdict::Disputed).filter(|_| still_differ);
        Self {
            is_diverged,
            damaged_files,
            round: latest.as_ref().map(|comparison| comparison.round),
            diverged: with(Verdict::Diverged).map(|it| it.id.node().0).collect(),
            disputed: disputed.map(|it| it.id.node().0).collect(),
        }
    }
}

/// A node's resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub(crate) clients: u64,
    pub(crate) resident_bytes: u64,
    /// The size of the file system that holds the node's directory.
    pub(crate) disk_bytes: u64,
    pub(crate) disk_free_bytes: u64,
    /// The Unix time at which its certificate or its certificate authority expires.
    pub(crate) certificate_expires_at: Option<u64>,
}

/// The outcome of the latest request to a node.
#[derive(Clone, Debug)]
pub(crate) enum Contact {
    Answers(Arc<NodeReport>),
    /// The node has not answered for this long.
    Silent(Duration),
}

/// The state of one group over time, which a single round of reports cannot show.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trend {
    /// A member lags if it has not applied this index, because another member applied it several seconds ago.
    pub(crate) due_index: u64,
    /// For how long the group has had a learner, or a joint configuration.
    pub(crate) changing_for: Duration,
    /// For how long each of these members has answered without knowing a leader.
    pub(crate) leaderless_for: BTreeMap<u64, Duration>,
}

/// Slots that one group has released, and that no group has taken over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) by: u64,
    pub(crate) slots: Slots,
}

/// Where the controller wants the replicas to be, and what it is currently doing. From feature level 2 on, the
/// controller creates and deletes the replicas of all groups except group 1.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reconciliation {
    pub(crate) overview: Overview,
    /// For how long it has waited for the same things.
    pub(crate) unchanged_for: Duration,
}

impl Reconciliation {
    /// The nodes on which `group` is to have replicas; `None` for the first group.
    pub(crate) fn nodes_of(&self, group: u64) -> Option<&BTreeSet<PeerId>> {
        self.overview.nodes_of.get(&GroupId(group))
    }
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterView {
    pub(crate) me: u64,
    /// A node id that has never been used.
    pub(crate) unused_id: u64,
    /// Whether this node runs with `--members`, so that empty nodes join without a command.
    pub(crate) has_member_list: bool,
    /// Whether this node's member of the first group does not get the entries that its leader commits.
    pub(crate) is_stalled: bool,
    /// This node, and all nodes that it has asked.
    pub(crate) nodes: BTreeMap<u64, Contact>,
    pub(crate) trends: BTreeMap<u64, Trend>,
    /// For how long slots have been due to move while none has.
    pub(crate) move_stalled_for: Duration,
    /// The [slot ranges without an owner](Self::open_releases) that were already ownerless in earlier rounds, each with
    /// how long that has lasted.
    pub(crate) ownerless_for: Vec<(Release, Duration)>,
    /// `None` with one group, and at level 1.
    pub(crate) reconciliation: Option<Reconciliation>,
}

impl ClusterView {
    /// Whether this node can reach both nodes, but they cannot reach each other.
    pub(crate) fn is_link_cut(&self, one: u64, other: u64) -> bool {
        let (Some(first), Some(second)) = (self.report(one), self.report(other)) else {
            return false;
        };
        // After a node comes back, the other nodes may briefly still report it as down, although it reports none of
        // them as down. So the link counts as cut only if at least one side reports the other as down, and neither side
        // reports the other as reachable.
        let answers = [first.misses(other), second.misses(one)];
        answers.contains(&Some(true)) && !answers.contains(&Some(false))
    }

    /// Whether any node reports that `node` is [on one side of a refusal](NodeReport::apart).
    pub(crate) fn is_apart(&self, node: u64) -> bool {
        self.reports().any(|(_, report)| report.apart.contains(&node))
    }

    /// The report of `node` on its replica of `group`.
    pub(crate) fn member(&self, node: u64, group: u64) -> Option<&MemberReport> {
        self.report(node)?.members.get(&group)
    }

    /// Whether the controller creates and deletes the replicas of `group`.
    pub(crate) fn is_reconciled(&self, group: u64) -> bool {
        group != FIRST && self.reconciliation.is_some()
    }

    pub(crate) fn report(&self, node: u64) -> Option<&NodeReport> {
        match self.nodes.get(&node)? {
            Contact::Answers(report) => Some(report),
            Contact::Silent(_) => None,
        }
    }

    /// The reports of all nodes that answer.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (u64, &NodeReport)> {
        self.nodes.keys().filter_map(|&node| Some((node, self.report(node)?)))
    }

    /// The status that `node` reports for its replica of `group`.
    pub(crate) fn status(&self, node: u64, group: u64) -> Option<&NodeStatus> {
        Some(&self.report(node)?.members.get(&group)?.status)
    }

    /// What the replica of `group` on `node` knows from digest comparisons.
    pub(crate) fn integrity(&self, node: u64, group: u64) -> Option<&Integrity> {
        Some(&self.report(node)?.members.get(&group)?.integrity)
    }

    /// The integrity report of the replica of `group` that knows the most recent comparison.
    pub(crate) fn latest_comparison(&self, group: u64) -> Option<&Integrity> {
        let all = self.nodes.keys().filter_map(|&node| self.integrity(node, group));
        all.max_by_key(|integrity| integrity.round)
    }

    /// Whether the state of the member of `group` on `node` is known to be wrong.
    pub(crate) fn is_diverged(&self, node: u64, group: u64) -> bool {
        self.integrity(node, group).is_some_and(|own| own.is_diverged)
            || self.latest_comparison(group).is_some_and(|latest| latest.diverged.contains(&node))
    }

    /// The statuses of all members of `group` that answer.
    pub(crate) fn statuses(&self, group: u64) -> impl Iterator<Item = &NodeStatus> {
        self.nodes.keys().filter_map(move |&node| self.status(node, group))
    }

    /// For how long `node` has not answered. Zero if it answers, or has not been asked yet.
    pub(crate) fn silence(&self, node: u64) -> Duration {
        match self.nodes.get(&node) {
            Some(Contact::Silent(silence)) => *silence,
            _ => Duration::ZERO,
        }
    }

    /// The slots of `group`, according to the replica with the highest applied index. `None` if no replica replies, or
    /// if that replica does not report its slots.
    fn tenure(&self, group: u64) -> Option<&SlotOwnership> {
        let members = self.reports().filter_map(|(_, report)| report.members.get(&group));
        let furthest = members.max_by_key(|it| (it.status.last_applied, it.tenure.is_some()))?;
        furthest.tenure.as_ref()
    }

    /// The slots that one group has released and no other is known to own, possibly because the new owner is
    /// unreachable. This occurs briefly in every slot migration.
    pub(crate) fn open_releases(&self) -> Vec<Release> {
        let mut tenures = BTreeMap::new();
        for group in self.slots().into_keys() {
            match self.tenure(group) {
                Some(tenure) => _ = tenures.insert(group, tenure),
                // A replica of which only the status is known may have taken over any slot.
                None if self.statuses(group).next().is_some() => return Vec::new(),
                None => {}
            }
        }

        // The slots of one release are taken over together, so it is enough to check the first.
        let mut releases = Vec::new();
        for (&by, tenure) in &tenures {
            let is_taken = |slots: &&Slots| {
                tenures.values().flat_map(|it| &it.owned).any(|owned| owned.contains(&slots.start))
            };
            let open = tenure.released.iter().filter(|slots| !is_taken(slots));
            releases.extend(open.map(|slots| Release { by, slots: slots.clone() }));
        }
        releases
    }

    /// Returns all groups, each with its number of slots. The assignment of slots is stored in group 1's log, so the
    /// answer is taken from the node that has applied the most of that log.
    pub(crate) fn slots(&self) -> BTreeMap<u64, usize> {
        let informed = self.reports().filter(|(_, report)| !report.slots.is_empty());
        let applied = |node| self.status(node, FIRST).map(|status| status.last_applied);
        let best = informed.max_by_key(|(node, _)| (applied(*node), *node == self.me));
        best.map_or_default(|(_, report)| report.slots.clone())
    }
}
