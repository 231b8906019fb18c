//! Decides whether a step or a state reaches a [`Goal`]. A scenario that misses one of its goals
//! fails, so a change to the rules or to the bounds cannot silently make it trivial.

use oarlock_raft::RoleName;
use oarlock_raft::simulation::model::Effects;

use crate::event::Event;
use crate::invariants::Cluster;
use crate::observation::Observation;
use crate::scenario::Goal;

/// Whether a step of one peer reaches `goal`.
pub(crate) fn is_reached_by_step(
    goal: Goal,
    before: &Observation,
    event: Event,
    after: &Observation,
    effects: &Effects,
) -> bool {
    let is_message = matches!(event, Event::Receive(_));
    let loses_entries = !after.log.extends(&before.log);
    let base = after.log.base;
    let installs = is_message && base != before.log.base;
    match goal {
        Goal::EntryReplaced => is_message && loses_entries,
        Goal::CrashLosesEntries => matches!(event, Event::Crash { .. }) && loses_entries,
        Goal::CommitAheadOfLeadersDisk => {
            after.is_leader() && after.commit_index > after.disk.log.last().index
        }
        Goal::SnapshotInstalled => installs,
        Goal::InstallKeepsEntries => installs && !after.log.records.is_empty(),
        Goal::InstallDiscardsLog => {
            installs && before.log.id_at(base.index).is_some_and(|id| id != base)
        }
        Goal::ElectedInJointConsensus => {
            !before.is_leader() && after.is_leader() && after.voters.is_joint()
        }
        Goal::ConfigurationReverted => is_message && loses_entries && before.voters != after.voters,
        Goal::VoterRemoved => after.has_committed_removal,
        Goal::LeaderServesRead => after.is_leader() && !effects.reads.is_empty(),
        Goal::FollowerServesRead => !after.is_leader() && !effects.reads.is_empty(),
        Goal::ReadAtStaleLeader => {
            matches!(event, Event::Read(index) if u64::from(index) > before.commit_index)
        }
        Goal::SuccessorCampaigns => {
            is_message && before.role == RoleName::Follower && after.role == RoleName::Candidate
        }
        Goal::BootstrapCompleted => after.committed_bootstrap.records_all_voters,
        Goal::DataLossDetected => after.has_lost_its_data,
        _ => false,
    }
}

/// Whether a state of the cluster reaches `goal`.
pub(crate) fn is_reached_in(goal: Goal, cluster: &Cluster) -> bool {
    let has_pair = |role, in_same_term: bool| {
        let peers = || cluster.peers.iter().filter(move |peer| peer.role == role);
        peers().any(|one| {
            peers().any(|other| one.node < other.node && (!in_same_term || one.term == other.term))
        })
    };
    let mut committed = cluster.history.committed.iter();
    match goal {
        Goal::SplitVote => has_pair(RoleName::Candidate, true),
        Goal::TwoLeaders => has_pair(RoleName::Leader, false),
        Goal::RivalLeaders => has_pair(RoleName::Leader, true),
        Goal::CommitInLastTerm => committed.any(|it| it.in_term == cluster.scenario.terms),
        Goal::OlderEntryCommitted => committed.any(|it| it.record.id.term < it.in_term),
        Goal::SecondCluster => cluster.history.has_second_cluster,
        _ => false,
    }
}
