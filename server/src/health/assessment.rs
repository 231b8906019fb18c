//! The health of a cluster as one node judges it. `oarlock health --json` prints this, and the metrics,
//! the console, `/readyz`, `INFO` and `CLUSTER` all show parts of it.

use std::collections::BTreeSet;

use oarlock_kvserver::MemberRole;
use oarlock_kvserver::resp::{HealthSummary, NodeHealth};
use oarlock_raft::PeerId;
use serde::{Deserialize, Serialize};

use super::finding::{Finding, Kind, Severity};
use super::gateways::Gateway;
use super::view::{FIRST, Resources};
use oarlock_backup::schedule::restorable::Restorable;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Health {
    /// The node that made this assessment.
    pub node: u64,
    /// The state of the whole cluster in one sentence.
    pub summary: String,
    /// The findings, most severe first.
    pub findings: Vec<Finding>,
    /// Descriptions of the replica changes that are in progress, and of what they are waiting for. They come from the
    /// controller, which places the groups' replicas on nodes. They are not faults.
    pub under_way: Vec<String>,
    /// Conditions that the operator should know about, but may have chosen deliberately. They do not affect the exit
    /// code of `oarlock health`, because rolling upgrades wait for that command to succeed.
    pub advice: BTreeSet<String>,
    pub verdict: Verdict,
    pub readiness: Readiness,
    pub nodes: Vec<Node>,
    pub groups: Vec<Group>,
    /// The gateways that are connected to the assessing node. Filled in only for tools and the console.
    pub gateways: Vec<Gateway>,
    /// `None` if the assessing node makes no backups.
    pub backups: Option<Restorable>,
}

/// Which nodes may be stopped, one at a time, while every group keeps a healthy majority.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether that holds for every node.
    pub may_stop_one_more: bool,
    /// The nodes for which it holds.
    pub may_stop: Vec<u64>,
    pub sentence: String,
}

/// Whether the assessing node should receive client traffic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Readiness {
    pub is_ready: bool,
    /// Whether the node is a healthy voter in each of its groups.
    #[serde(rename = "is_sound_voter")]
    pub is_healthy_voter: bool,
    pub sentence: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    pub id: u64,
    /// The worst state of its members.
    pub state: State,
    pub client_addr: Option<String>,
    pub version: Option<String>,
    pub resources: Option<Resources>,
    pub zone: Option<String>,
    /// Whether the node is being drained of its replicas, after which it leaves the cluster.
    pub is_leaving: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    pub id: u64,
    pub slots: usize,
    pub leader: Option<u64>,
    /// Whether the assessing node can send requests to the leader.
    pub is_served_here: bool,
    pub term: u64,
    pub keys: u64,
    pub data_bytes: u64,
    pub members: Vec<Member>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    pub node: u64,
    pub role: MemberRole,
    pub state: State,
    /// How many committed entries the member's disk lacks, according to the leader.
    pub lag_entries: Option<u64>,
    /// Whether this replica is due to be removed from its node. It still counts towards the group's majority until the
    /// group has removed it.
    pub is_leaving: bool,
}

/// The state of a member of a group, ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// Its node has not answered for seconds.
    Dead,
    /// The replica has lost its data, so it neither votes nor counts towards a majority. Or its data has diverged from
    /// the other replicas, so it may not be the leader.
    Lost,
    /// Its node answers, but does not run the group.
    Missing,
    /// Its disk is full.
    Full,
    /// It has not known the group's leader for seconds.
    CutOff,
    /// It is seconds behind the other members.
    Lagging,
    Stopping,
    /// It did not reply to the latest request, or has just lost its leader.
    Unknown,
    #[serde(rename = "sound")]
    Healthy,
    /// It is a new replica that is still receiving its data, and has no vote yet. This is not a fault of its node.
    Copying,
}

impl Group {
    /// Whether the members for which `counts` holds are a majority of the voters. During a change of
    /// members they must be a majority both of the old and of the new voters.
    pub fn has_majority(&self, counts: impl Fn(&Member) -> bool) -> bool {
        [MemberRole::Joining, MemberRole::Leaving].into_iter().all(|side| {
            let is_voter =
                |member: &&Member| member.role == MemberRole::Voter || member.role == side;
            let voters = self.members.iter().filter(is_voter);
            2 * voters.clone().filter(|member| counts(member)).count() > voters.count()
        })
    }

    pub fn member(&self, node: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Whether clients need this group. A group that is being added has no slots yet.
    pub fn is_needed(&self) -> bool {
        self.slots > 0 || self.id == FIRST
    }
}

impl Health {
    /// Whether all keys can be read and written, and no replica's data is known to be wrong.
    pub fn serves_all_keys(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity != Severity::Critical)
    }

    /// The address at which clients reach `node`.
    pub(super) fn address_of(&self, node: u64) -> Option<String> {
        self.nodes.iter().find(|it| it.id == node)?.client_addr.clone()
    }

    /// The summary that `INFO`, `CLUSTER` and `SENTINEL` use.
    pub fn for_redis_clients(&self) -> HealthSummary {
        let unserved =
            self.groups.iter().filter(|group| group.is_needed() && !group.is_served_here);
        let full_disks = self.findings.iter().filter(|finding| finding.kind == Kind::FullDisk);
        let health_of = |node: &Node| {
            let health = match node.state {
                State::Dead => NodeHealth::Dead,
                State::Lost => NodeHealth::Lost,
                State::Missing | State::CutOff | State::Lagging => NodeHealth::Lagging,
                State::Full
                | State::Stopping
                | State::Unknown
                | State::Healthy
                | State::Copying => {
                    return None;
                }
            };
            Some((PeerId(node.id), health))
        };

        let mut summary = HealthSummary::default();
        summary.is_ready = self.readiness.is_ready;
        summary.may_stop_one_more = self.verdict.may_stop_one_more;
        summary.groups = self.groups.len();
        summary.groups_without_leader = unserved.clone().count();
        summary.slots_without_leader = unserved.map(|group| group.slots).sum();
        summary.unsound_nodes = self.nodes.iter().filter_map(health_of).collect();
        summary.full_disks = full_disks.clone().count();
        summary.is_own_disk_full = full_disks.clone().any(|it| it.node == Some(self.node));
        summary.findings = self.findings.iter().map(|finding| finding.sentence.clone()).collect();
        summary
    }
}
