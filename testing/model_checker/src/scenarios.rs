//! The two sets of scenarios.
//!
//! The number of states grows by a factor of five to fifty with each further term, entry or delayed
//! message. So no scenario has every kind of event. Each combines a few kinds, and leaves out the
//! others.

use crate::event::Node;
use crate::scenario::{DiskFault, Goal, Losses, MembershipChange, Scenario, Start};

const ALL: &[Node] = &[1, 2, 3];

/// Three voters, two terms, two entries, and no faults other than partitions.
const BASE: Scenario = Scenario {
    name: "",
    peers: 3,
    voters: 3,
    has_storage_ids: false,
    start: Start::Elected,
    terms: 2,
    entries: 2,
    delayed: 0,
    slow_sender: None,
    losses: Losses::None,
    has_open_pre_votes: false,
    timeouts: ALL,
    slow_disks: &[],
    slow_appliers: &[],
    snapshots: &[],
    has_commands: true,
    has_transfers: false,
    changes: &[],
    reads: 0,
    crashes: 0,
    disk_fault: None,
    faulty_disks: &[],
    goals: &[],
};

const ELECTIONS: Scenario = Scenario {
    name: "elections",
    start: Start::Empty,
    entries: 1,
    has_commands: false,
    losses: Losses::Replies,
    crashes: 1,
    goals: &[Goal::SplitVote, Goal::TwoLeaders, Goal::CommitInLastTerm],
    ..BASE
};

const PRE_VOTES: Scenario = Scenario {
    name: "pre-votes",
    terms: 1,
    has_open_pre_votes: true,
    losses: Losses::All,
    crashes: 0,
    goals: &[Goal::SplitVote, Goal::CommitInLastTerm],
    ..ELECTIONS
};

const LATE_VOTES: Scenario = Scenario {
    name: "late-votes",
    delayed: 1,
    losses: Losses::None,
    timeouts: &[1, 2],
    crashes: 0,
    ..ELECTIONS
};

const REPLICATION: Scenario = Scenario {
    name: "replication",
    terms: 3,
    goals: &[
        Goal::TwoLeaders,
        Goal::EntryReplaced,
        Goal::OlderEntryCommitted,
        Goal::CommitInLastTerm,
    ],
    ..BASE
};

const LOST_MESSAGES: Scenario = Scenario {
    name: "lost-messages",
    losses: Losses::All,
    timeouts: &[3],
    terms: 2,
    ..REPLICATION
};

const REORDERING: Scenario = Scenario {
    name: "reordering",
    terms: 1,
    delayed: 1,
    losses: Losses::All,
    timeouts: &[],
    goals: &[Goal::CommitInLastTerm],
    ..BASE
};

/// A reply of an earlier term can mislead a leader only if its own log has changed between two of
/// its terms. With three peers, that takes five terms.
const FIGURE_8: Scenario = Scenario {
    name: "figure-8",
    start: Start::Diverged,
    terms: 5,
    delayed: 1,
    slow_sender: Some(2),
    timeouts: &[1, 3],
    has_commands: false,
    ..REPLICATION
};

const SLOW_DISKS: Scenario = Scenario {
    name: "slow-disks",
    timeouts: &[3],
    slow_disks: ALL,
    crashes: 1,
    goals: &[Goal::CrashLosesEntries, Goal::CommitAheadOfLeadersDisk, Goal::EntryReplaced],
    ..BASE
};

const SNAPSHOTS: Scenario = Scenario {
    name: "snapshots",
    timeouts: &[3],
    slow_disks: &[1],
    snapshots: &[1, 3],
    goals: &[Goal::SnapshotInstalled, Goal::InstallDiscardsLog],
    ..BASE
};

const LATE_SNAPSHOTS: Scenario = Scenario {
    name: "late-snapshots",
    losses: Losses::Replies,
    snapshots: &[1],
    goals: &[Goal::InstallKeepsEntries],
    ..REORDERING
};

/// The new voter alone is a majority, and so are the two old ones without it.
const SHRINKING: Scenario = Scenario {
    name: "joint-shrink",
    start: Start::Established,
    entries: 4,
    snapshots: &[1],
    has_commands: false,
    changes: &[
        MembershipChange { add: &[], remove: &[2, 3] },
        MembershipChange { add: &[], remove: &[1] },
    ],
    goals: &[Goal::VoterRemoved, Goal::ElectedInJointConsensus, Goal::ConfigurationReverted],
    ..BASE
};

/// The old and the new voters have no peer in common.
const REPLACING: Scenario = Scenario {
    name: "joint-replace",
    voters: 1,
    entries: 5,
    snapshots: &[],
    crashes: 1,
    changes: &[MembershipChange { add: &[2, 3], remove: &[1] }],
    goals: &[Goal::VoterRemoved, Goal::ElectedInJointConsensus],
    ..SHRINKING
};

/// A command before the joint configuration can be committed while that configuration is not.
const CHANGE_BEHIND_COMMAND: Scenario = Scenario {
    name: "joint-commands",
    entries: 5,
    snapshots: &[],
    has_commands: true,
    changes: &[MembershipChange { add: &[], remove: &[2, 3] }],
    goals: &[Goal::VoterRemoved, Goal::ElectedInJointConsensus],
    ..SHRINKING
};

/// A follower installs a snapshot while its log has a later configuration.
const SNAPSHOT_BEFORE_CHANGE: Scenario = Scenario {
    name: "joint-snapshots",
    entries: 3,
    delayed: 0,
    changes: &[MembershipChange { add: &[], remove: &[3] }],
    ..LATE_SNAPSHOTS
};

/// Two leaders make different changes. With four voters, their majorities need not overlap.
const RIVAL_CHANGES: Scenario = Scenario {
    name: "joint-rivals",
    peers: 4,
    voters: 4,
    entries: 3,
    timeouts: &[2],
    snapshots: &[],
    changes: &[
        MembershipChange { add: &[], remove: &[4] },
        MembershipChange { add: &[], remove: &[1] },
    ],
    ..SHRINKING
};

const READS: Scenario = Scenario {
    name: "reads",
    start: Start::Established,
    entries: 3,
    timeouts: &[2],
    slow_appliers: &[1, 2],
    reads: 1,
    goals: &[Goal::LeaderServesRead, Goal::FollowerServesRead, Goal::ReadAtStaleLeader],
    ..BASE
};

/// A late reply to the round of one read must not confirm the next read.
const LATE_READ_ROUNDS: Scenario = Scenario {
    name: "late-read-rounds",
    entries: 2,
    delayed: 1,
    slow_sender: Some(3),
    slow_appliers: &[],
    has_commands: false,
    reads: 2,
    ..READS
};

/// No election timer expires, so only a transfer can begin a term.
const TRANSFER: Scenario = Scenario {
    name: "transfer",
    start: Start::Established,
    entries: 3,
    losses: Losses::Replies,
    timeouts: &[],
    has_transfers: true,
    goals: &[Goal::SuccessorCampaigns, Goal::CommitInLastTerm],
    ..BASE
};

const LOST_DISK: Scenario = Scenario {
    name: "lost-disk",
    has_storage_ids: true,
    start: Start::Established,
    entries: 4,
    timeouts: &[3],
    disk_fault: Some(DiskFault::Loss),
    faulty_disks: ALL,
    goals: &[Goal::DataLossDetected, Goal::CommitInLastTerm],
    ..BASE
};

const ROLLBACK: Scenario = Scenario {
    name: "rollback",
    disk_fault: Some(DiskFault::Rollback),
    faulty_disks: &[1, 2],
    ..LOST_DISK
};

const BOOTSTRAP: Scenario = Scenario {
    name: "bootstrap",
    start: Start::Empty,
    terms: 1,
    entries: 2,
    timeouts: &[1, 3],
    has_commands: false,
    faulty_disks: &[3],
    goals: &[
        Goal::BootstrapCompleted,
        Goal::DataLossDetected,
        Goal::RivalLeaders,
        Goal::SecondCluster,
    ],
    ..LOST_DISK
};

/// The scenarios that `cargo system-tests` checks. Together they find every planted safety bug.
pub fn quick() -> Vec<Scenario> {
    vec![
        PRE_VOTES,
        ELECTIONS,
        LATE_VOTES,
        REPLICATION,
        LOST_MESSAGES,
        REORDERING,
        FIGURE_8,
        SLOW_DISKS,
        SNAPSHOTS,
        LATE_SNAPSHOTS,
        SHRINKING,
        REPLACING,
        CHANGE_BEHIND_COMMAND,
        SNAPSHOT_BEFORE_CHANGE,
        RIVAL_CHANGES,
        READS,
        LATE_READ_ROUNDS,
        TRANSFER,
        LOST_DISK,
        ROLLBACK,
        BOOTSTRAP,
    ]
}

/// The scenarios that are checked before a release. Each widens some bounds of a quick scenario. A
/// few narrow another bound in return, so this set does not replace the quick set.
pub fn full() -> Vec<Scenario> {
    vec![
        Scenario { terms: 2, delayed: 1, losses: Losses::None, ..PRE_VOTES },
        Scenario { terms: 3, slow_disks: &[2], ..ELECTIONS },
        Scenario { delayed: 2, ..LATE_VOTES },
        Scenario { entries: 3, losses: Losses::Replies, crashes: 1, ..REPLICATION },
        Scenario { name: "four-terms", terms: 4, entries: 3, ..REPLICATION },
        Scenario { entries: 3, timeouts: ALL, ..LOST_MESSAGES },
        Scenario { terms: 2, timeouts: ALL, ..REORDERING },
        Scenario { name: "two-delays", delayed: 2, losses: Losses::Replies, ..REORDERING },
        Scenario { slow_sender: None, ..FIGURE_8 },
        Scenario { entries: 3, timeouts: &[2, 3], ..SLOW_DISKS },
        Scenario { entries: 3, ..SNAPSHOTS },
        Scenario { name: "snapshot-crashes", slow_appliers: &[1], crashes: 1, ..SNAPSHOTS },
        Scenario { entries: 3, ..LATE_SNAPSHOTS },
        Scenario { terms: 3, entries: 5, crashes: 1, ..SHRINKING },
        Scenario { terms: 3, entries: 6, slow_disks: &[1], ..REPLACING },
        Scenario { crashes: 1, ..CHANGE_BEHIND_COMMAND },
        Scenario { delayed: 1, ..SNAPSHOT_BEFORE_CHANGE },
        Scenario { terms: 3, entries: 4, timeouts: &[1, 2], ..RIVAL_CHANGES },
        Scenario { timeouts: ALL, reads: 2, ..READS },
        Scenario { entries: 3, has_commands: true, ..LATE_READ_ROUNDS },
        Scenario { delayed: 1, losses: Losses::None, timeouts: &[3], ..TRANSFER },
        Scenario { timeouts: ALL, crashes: 1, ..LOST_DISK },
        Scenario { timeouts: ALL, faulty_disks: ALL, ..ROLLBACK },
        Scenario { entries: 3, has_commands: true, faulty_disks: ALL, ..BOOTSTRAP },
        Scenario { name: "bootstrap-two-terms", terms: 2, ..BOOTSTRAP },
    ]
}
