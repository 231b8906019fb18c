//! The situations that a scenario must reach. A scenario that misses one of its goals fails, so a
//! change to the rules or to the bounds cannot silently make it trivial.

use oarlock_raft::RoleName;
use oarlock_raft::simulation::model::Effects;

use crate::event::Event;
use crate::invariants::Cluster;
use crate::observation::Observation;

/// A situation that makes a scenario worth exploring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Two peers are candidates in the same term.
    SplitVote,
    /// Two peers consider themselves leaders.
    TwoLeaders,
    /// An entry is committed in the scenario's highest term.
    CommitInLastTerm,
    /// An entry is committed in a later term than its own.
    OlderEntryCommitted,
    /// A follower replaces an entry.
    EntryReplaced,
    /// A crash loses entries that were only in memory.
    CrashLosesEntries,
    /// A leader has committed an entry that is not on its own disk yet.
    CommitAheadOfLeadersDisk,
    /// A follower installs a snapshot, and keeps the entries after it.
    InstallKeepsEntries,
    /// A follower installs a snapshot that conflicts with its log.
    InstallDiscardsLog,
    /// A follower installs a snapshot.
    SnapshotInstalled,
    /// A peer is elected under a joint configuration.
    ElectedInJointConsensus,
    /// A follower returns to earlier voters, because their entry was replaced.
    ConfigurationReverted,
    /// The removal of a voter is committed.
    VoterRemoved,
    /// A leader serves a read.
    LeaderServesRead,
    /// A follower serves a read.
    FollowerServesRead,
    /// A read begins at a leader that does not know of the latest commit.
    ReadAtStaleLeader,
    /// A follower campaigns because its leader has told it to.
    SuccessorCampaigns,
    /// A bootstrap is completed with the storage ids of all voters.
    BootstrapCompleted,
    /// A peer knows that it has lost its data.
    DataLossDetected,
    /// Rival bootstraps have a leader each, in the same term.
    RivalLeaders,
    /// Two bootstraps are completed: the documented limit of storage ids.
    SecondCluster,
}

impl Goal {
    /// Whether a step of one peer reaches this goal.
    pub(crate) fn is_reached_by_step(
        self,
        before: &Observation,
        event: Event,
        after: &Observation,
        effects: &Effects,
    ) -> bool {
        let is_message = matches!(event, Event::Receive(_));
        let loses_entries = !after.log.extends(&before.log);
        let base = after.log.base;
        let installs = is_message && base != before.log.base;
        match self {
            Self::EntryReplaced => is_message && loses_entries,
            Self::CrashLosesEntries => matches!(event, Event::Crash { .. }) && loses_entries,
            Self::CommitAheadOfLeadersDisk => {
                after.is_leader() && after.commit_index > after.disk.log.last().index
            }
            Self::SnapshotInstalled => installs,
            Self::InstallKeepsEntries => installs && !after.log.records.is_empty(),
            Self::InstallDiscardsLog => {
                installs && before.log.id_at(base.index).is_some_and(|id| id != base)
            }
            Self::ElectedInJointConsensus => {
                !before.is_leader() && after.is_leader() && after.voters.is_joint()
            }
            Self::ConfigurationReverted => {
                is_message && loses_entries && before.voters != after.voters
            }
            Self::VoterRemoved => after.has_committed_removal,
            Self::LeaderServesRead => after.is_leader() && !effects.reads.is_empty(),
            Self::FollowerServesRead => !after.is_leader() && !effects.reads.is_empty(),
            Self::ReadAtStaleLeader => {
                matches!(event, Event::Read(index) if u64::from(index) > before.commit_index)
            }
            Self::SuccessorCampaigns => {
                is_message && before.role == RoleName::Follower && after.role == RoleName::Candidate
            }
            Self::BootstrapCompleted => after.committed_bootstrap.records_all_voters,
            Self::DataLossDetected => after.has_lost_its_data,
            _ => false,
        }
    }

    /// Whether a state of the cluster reaches this goal.
    pub(crate) fn is_reached_in(self, cluster: &Cluster) -> bool {
        let has_pair = |role, in_same_term: bool| {
            let peers = || cluster.peers.iter().filter(move |peer| peer.role == role);
            peers().any(|one| {
                peers()
                    .any(|other| one.node < other.node && (!in_same_term || one.term == other.term))
            })
        };
        let mut committed = cluster.history.committed.iter();
        match self {
            Self::SplitVote => has_pair(RoleName::Candidate, true),
            Self::TwoLeaders => has_pair(RoleName::Leader, false),
            Self::RivalLeaders => has_pair(RoleName::Leader, true),
            Self::CommitInLastTerm => committed.any(|it| it.in_term == cluster.scenario.terms),
            Self::OlderEntryCommitted => committed.any(|it| it.record.id.term < it.in_term),
            Self::SecondCluster => cluster.history.has_second_cluster,
            _ => false,
        }
    }
}
