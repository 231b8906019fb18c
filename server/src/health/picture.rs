//! What a node knows of all members of all groups: the input of the assessment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::NodeStatus;
use oarlock_raft::{Configuration, Consistency, PeerId, RoundId, Verdict};
use oarlock_shards::node::{Overview, Tenure};
use oarlock_shards::{GroupId, Slots};
use serde::{Deserialize, Serialize};

use super::finding::Finding;

/// The number of the first group, whose members are the nodes of the cluster.
pub(crate) const FIRST: u64 = oarlock_shards::node::FIRST.0;

/// What one node says of itself. It travels as JSON, so that later versions can add fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    /// `None` if the node's version makes no report. Then only the statuses of its members are known.
    pub(crate) version: Option<String>,
    pub(crate) is_stopping: bool,
    /// `None` unless a tool has asked for the node's turn to stop.
    pub(crate) stop_stage: Option<StopStage>,
    /// Whether a tool waits for the node's turn, or has been told that all nodes may stop.
    pub(crate) asks_to_stop: bool,
    /// The nodes that it finds dead. `None` if its version does not tell.
    pub(crate) unheard: Option<BTreeSet<u64>>,
    /// All groups that the node knows of, each with the number of its slots.
    pub(crate) slots: BTreeMap<u64, usize>,
    /// The node's member of each group that it runs.
    pub(crate) members: BTreeMap<u64, MemberReport>,
    pub(crate) resources: Option<Resources>,
    /// What only this node can find.
    pub(crate) findings: Vec<Finding>,
    pub(crate) advice: Vec<String>,
    /// The setting `maxmemory`, as far as the node has applied it. 0 means no limit.
    pub(crate) maxmemory: u64,
    /// `None` if the node runs without `--members`.
    pub(crate) listing: Option<Listing>,
    /// The node's `--replace-after`. That of the first group's leader counts.
    pub(crate) replace_after: Option<Duration>,
    /// Whether the node runs without `--zone`.
    pub(crate) lacks_zone: bool,
    /// The nodes that only seem dead or lost, because they are on two sides of a refusal. One of
    /// `findings` says so.
    pub(crate) apart: BTreeSet<u64>,
    /// The length of the snapshots in its directory, also of one that it is getting.
    pub(crate) snapshot_bytes: u64,
}

impl NodeReport {
    /// Whether the node finds `peer` dead, if it tells.
    pub(crate) fn misses(&self, peer: u64) -> Option<bool> {
        self.unheard.as_ref().map(|unheard| unheard.contains(&peer))
    }
}

/// How far a node has come towards its turn to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StopStage {
    /// The other nodes may count on this one.
    Waiting,
    /// The node takes the turn, unless its next round shows another claim.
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

/// What a node says of its member of one group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MemberReport {
    pub(crate) status: NodeStatus,
    /// How long the write to the log that is under way has taken so far.
    pub(crate) writing_for: Duration,
    /// `None` if the node's version does not tell.
    #[serde(default)]
    pub(crate) tenure: Option<Tenure>,
    #[serde(default)]
    pub(crate) integrity: Integrity,
    /// The name of the long command that the member is executing, and for how long it has done so.
    #[serde(default)]
    pub(crate) long_command: Option<(String, Duration)>,
    /// The size of the state for which the group's disks have room, if the state is larger.
    #[serde(default)]
    pub(crate) exceeded_disk_limit: Option<u64>,
    /// Why the node is too small for a limit that the operator has chosen, if it is.
    #[serde(default)]
    pub(crate) lack_of_memory: Option<String>,
}

impl MemberReport {
    /// The report of a member of which only the `status` is known.
    pub(crate) fn of_status(status: NodeStatus) -> Self {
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

/// What the comparisons of a group's replicas have told one member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Integrity {
    /// Whether the member's own state has diverged.
    pub(crate) is_diverged: bool,
    /// A sentence for each of its damaged files.
    pub(crate) damaged_files: Vec<String>,
    /// The latest comparison that it knows of.
    pub(crate) round: Option<RoundId>,
    /// The nodes whose replicas that comparison has found wrong, as far as they are still members.
    pub(crate) diverged: Vec<u64>,
    /// Likewise, the nodes whose replicas differ without a majority.
    pub(crate) disputed: Vec<u64>,
}

impl Integrity {
    /// What a member with this `consistency` says of a group that has these `members` now.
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

/// What a node uses of its machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub(crate) clients: u64,
    pub(crate) resident_bytes: u64,
    /// The size of the file system that holds the node's directory.
    pub(crate) disk_bytes: u64,
    pub(crate) disk_free_bytes: u64,
    /// The Unix time at which its certificate or its authority expires.
    pub(crate) certificate_expires_at: Option<u64>,
}

/// The outcome of the latest question to a node.
#[derive(Clone, Debug)]
pub(crate) enum Contact {
    Answers(Arc<NodeReport>),
    /// The node has not answered for this long.
    Silent(Duration),
}

/// What has been going on in one group for a while.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trend {
    /// A member that has not applied this entry lags: another member had applied it seconds ago.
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

/// What the controller wants and does. It looks after the replicas of further groups from level 2 on.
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
pub(crate) struct Picture {
    pub(crate) me: u64,
    /// An id that no node has or had.
    pub(crate) unused_id: u64,
    /// Whether this node runs with `--members`, so that empty nodes join without a command.
    pub(crate) has_member_list: bool,
    /// Whether this node's member of the first group does not get the entries that its leader commits.
    pub(crate) is_out_of_step: bool,
    /// This node, and all nodes that it has asked.
    pub(crate) nodes: BTreeMap<u64, Contact>,
    pub(crate) trends: BTreeMap<u64, Trend>,
    /// For how long slots have been due to move while none has.
    pub(crate) move_stalled_for: Duration,
    /// The [open releases](Self::open_releases) that earlier pictures had too, and for how long.
    pub(crate) ownerless_for: Vec<(Release, Duration)>,
    /// `None` with one group, and at level 1.
    pub(crate) reconciliation: Option<Reconciliation>,
}

impl Picture {
    /// Whether both nodes answer this one, but not each other.
    pub(crate) fn is_link_cut(&self, one: u64, other: u64) -> bool {
        let (Some(first), Some(second)) = (self.report(one), self.report(other)) else {
            return false;
        };
        // A node that has just returned is missed for a moment longer, but misses no other.
        let answers = [first.misses(other), second.misses(one)];
        answers.contains(&Some(true)) && !answers.contains(&Some(false))
    }

    /// Whether any node reports that `node` is [on one side of a refusal](NodeReport::apart).
    pub(crate) fn is_apart(&self, node: u64) -> bool {
        self.reports().any(|(_, report)| report.apart.contains(&node))
    }

    /// What `node` says of its member of `group`.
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

    /// What `node` says of its member of `group`.
    pub(crate) fn status(&self, node: u64, group: u64) -> Option<&NodeStatus> {
        Some(&self.report(node)?.members.get(&group)?.status)
    }

    /// What comparisons have told the member of `group` on `node`.
    pub(crate) fn integrity(&self, node: u64, group: u64) -> Option<&Integrity> {
        Some(&self.report(node)?.members.get(&group)?.integrity)
    }

    /// What the member of `group` says that knows of the latest comparison.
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

    /// The slots of `group`, according to the member that has applied the most. `None` if no member
    /// answers, or if that member does not tell.
    fn tenure(&self, group: u64) -> Option<&Tenure> {
        let members = self.reports().filter_map(|(_, report)| report.members.get(&group));
        let furthest = members.max_by_key(|it| (it.status.last_applied, it.tenure.is_some()))?;
        furthest.tenure.as_ref()
    }

    /// The slots that are between two owners, or whose new owner does not answer. Every move has them
    /// for a moment.
    pub(crate) fn open_releases(&self) -> Vec<Release> {
        let mut tenures = BTreeMap::new();
        for group in self.slots().into_keys() {
            match self.tenure(group) {
                Some(tenure) => _ = tenures.insert(group, tenure),
                // A node of an earlier version may have taken over any slot.
                None if self.statuses(group).next().is_some() => return Vec::new(),
                None => {}
            }
        }

        // The slots of a release arrive together.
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

    /// All groups with the numbers of their slots, according to the node that has applied the most of
    /// the first group's log, which has the controller.
    pub(crate) fn slots(&self) -> BTreeMap<u64, usize> {
        let informed = self.reports().filter(|(_, report)| !report.slots.is_empty());
        let applied = |node| self.status(node, FIRST).map(|status| status.last_applied);
        let best = informed.max_by_key(|(node, _)| (applied(*node), *node == self.me));
        best.map(|(_, report)| report.slots.clone()).unwrap_or_default()
    }
}
