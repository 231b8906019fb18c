//! The observed placement: each node's latest report on itself and its replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::{KeyCounts, Level};
use oarlock_raft::{ChangeError, ChangeState, Configuration, HealthIssue, Index, PeerId, Term};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use super::desired::{ProcessId, ReplicaSet};
use crate::config::GroupId;
use crate::slots::SlotSet;

/// How long a report stays valid. Nodes poll each other at least four times in this period.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(2);

/// A node's report on itself and its replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// Identifies the node's current process, and so reveals a restart.
    pub process: ProcessId,
    /// The node's failure zone. Nodes in one zone may fail together. A node without a zone counts as a zone of its own.
    pub zone: Option<String>,
    /// Whether the node can accept a replica: it has not lost its data directory, and has free disk space.
    pub is_fit: bool,
    /// The version of the desired placement that it has applied.
    pub roster_version: u64,
    /// Its replicas, except that of group 1.
    pub replicas: BTreeMap<GroupId, ReplicaReport>,
}

impl Wire for NodeReport {}

/// A node's report on one of its replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// Its id in the group.
    pub id: PeerId,
    /// Its term.
    pub term: Term,
    /// Whether it leads in that term.
    pub leads: bool,
    /// The latest configuration in its log.
    pub members: Configuration,
    /// Whether it leads, and `members` is committed and not joint.
    pub is_settled: bool,
    /// Whether it has lost its data, and so will never count towards a majority again.
    pub is_lost: bool,
    /// Statistics of its store. The placement rules do not depend on them.
    pub figures: Figures,
}

impl ReplicaReport {
    /// Builds the report of the replica `id`, with empty `figures`.
    ///
    /// `idle_change` is the result of asking Raft for a membership change that changes nothing. That result shows
    /// whether `members` is committed.
    pub fn new(
        id: PeerId,
        (term, leader): (Term, Option<PeerId>),
        members: Configuration,
        idle_change: &Result<ChangeState, ChangeError>,
        trouble: Option<&HealthIssue>,
    ) -> Self {
        Self {
            id,
            term,
            leads: leader == Some(id),
            is_settled: matches!(idle_change, Ok(ChangeState::Done(done)) if *done == members),
            members,
            is_lost: trouble == Some(&HealthIssue::LostMemory),
            figures: Figures::default(),
        }
    }
}

/// The state of a replica's store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Figures {
    pub(crate) applied: Index,
    pub(crate) level: Level,
    pub(crate) settings_changes: u64,
    pub(crate) owned: SlotSet,
    pub(crate) data_bytes: u64,
    pub(crate) counts: KeyCounts,
}

/// The latest reports of all nodes.
#[derive(Clone, Debug, Default)]
pub struct ObservedPlacement(BTreeMap<PeerId, Contact>);

#[derive(Clone, Debug)]
struct Contact {
    /// When the node last replied or, if it never has, when a report was first expected from it.
    heard_at: Instant,
    report: Option<Arc<NodeReport>>,
    /// Whether a poll has failed since that report.
    has_failed: bool,
}

impl ObservedPlacement {
    /// Expects reports from `nodes` from now on, and forgets all others.
    pub fn expect(&mut self, nodes: &Configuration, now: Instant) {
        self.0.retain(|node, _| nodes.is_member(*node));
        for node in nodes.members() {
            self.0.entry(node).or_insert(Contact {
                heard_at: now,
                report: None,
                has_failed: false,
            });
        }
    }

    /// Records the result of polling `node`. `None` means that the poll failed.
    pub fn hear(&mut self, node: PeerId, report: Option<NodeReport>, now: Instant) {
        let Some(contact) = self.0.get_mut(&node) else { return };
        contact.has_failed = report.is_none();
        if let Some(report) = report {
            contact.report = Some(Arc::new(report));
            contact.heard_at = now;
        }
    }

    /// Whether no poll of `node` has completed yet, successfully or not.
    pub fn is_unheard(&self, node: PeerId) -> bool {
        self.0.get(&node).is_none_or(|contact| contact.report.is_none() && !contact.has_failed)
    }

    /// The time since `node` last replied.
    pub fn silence(&self, node: PeerId, now: Instant) -> Duration {
        self.0.get(&node).map_or(Duration::ZERO, |it| now.saturating_duration_since(it.heard_at))
    }

    /// The latest report of `node`, unless it has expired or a later poll has failed.
    pub fn report(&self, node: PeerId, now: Instant) -> Option<&NodeReport> {
        let contact = self.0.get(&node).filter(|contact| !contact.has_failed)?;
        contact.report.as_deref().filter(|_| self.silence(node, now) < REPORT_LIFETIME)
    }

    /// The zone of `node`, even if the node is currently unreachable.
    pub fn zone(&self, node: PeerId) -> Option<&str> {
        self.0.get(&node)?.report.as_ref()?.zone.as_deref()
    }

    /// The report of `replica`, if its node has a valid report that lists it.
    pub fn replica(&self, group: GroupId, replica: PeerId, now: Instant) -> Option<&ReplicaReport> {
        self.report(replica.node(), now)?.replicas.get(&group).filter(|it| it.id == replica)
    }

    /// The valid reports of all replicas of `group`, except replicas of an abandoned bootstrap.
    pub fn replicas<'a>(
        &'a self,
        group: GroupId,
        replica_set: Option<&ReplicaSet>,
        now: Instant,
    ) -> Vec<&'a ReplicaReport> {
        let replicas =
            self.0.keys().filter_map(|node| self.report(*node, now)?.replicas.get(&group));
        replicas
            .filter(|it| !replica_set.is_some_and(|replica_set| replica_set.has_abandoned(it.id)))
            .collect()
    }

    /// The report of the leader of `group`. If several replicas claim to lead, the highest term wins.
    pub fn leader(
        &self,
        group: GroupId,
        replica_set: Option<&ReplicaSet>,
        now: Instant,
    ) -> Option<&ReplicaReport> {
        let leaders = self.replicas(group, replica_set, now).into_iter().filter(|it| it.leads);
        leaders.max_by_key(|it| it.term)
    }

    /// The committed membership of `group`, as its leader reports it. Returns `None` unless the leader's node has
    /// applied the version of the desired placement that contains `replica_set`.
    ///
    /// A leader with an older desired placement could still add a replica that `replica_set` no longer contains. So the
    /// membership that such a leader reports is not final.
    pub fn settled_members(
        &self,
        group: GroupId,
        replica_set: &ReplicaSet,
        now: Instant,
    ) -> Option<&Configuration> {
        let leader =
            self.leader(group, Some(replica_set), now).filter(|leader| leader.is_settled)?;
        let knows_replica_set =
            self.report(leader.id.node(), now)?.roster_version >= replica_set.version;
        knows_replica_set.then_some(&leader.members)
    }
}
