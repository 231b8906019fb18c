//! The catalogue of known mistakes. Each mistake comes with a test that finds it, and with the
//! message that the test must then print. The catalogue also lists harmless variations of a correct
//! Raft, which no test may report as mistakes.

use oarlock_lab::record::Record;
use oarlock_lab::run::Test;
use oarlock_lab::scenes::kv_scenes::{self, KvTheatre};
use oarlock_lab::scenes::rsm_scenes::{self, RsmTheatre};
use oarlock_lab::scenes::{self, ShardTheatre, Theatre, shard_scenes};
use oarlock_lab::simulated::{
    Shards, StoredShards, rafts, rsms, shards, stored_shards, stores, versioned, versioned_group,
};
use oarlock_lab::suites::{
    kv_3a, kvraft_4b, kvraft_4c, kvsrv_2, raft_2a, raft_2b, raft_2d, rsm_4a, shardctrler_4a,
    shardkv_4b, shardkv_5a, shardkv_5b, shardkv_5c,
};

use crate::planted::kv::{Clerk, Server};
use crate::planted::raft::Raft;
use crate::planted::{rsm, rsmkv, shardctrler, shardgrp, shardkv, versioned};

pub(crate) const HABITS: [&str; 10] = [
    "Polls",
    "ChecksTwice",
    "QueuesSteps",
    "ShortTimeouts",
    "LongTimeouts",
    "ResetsTimerInNewTerm",
    "SendsOnlyHeartbeats",
    "EmptyHeartbeats",
    "SendsFewEntries",
    "TruncatesOnMismatch",
];

/// The diagnoses that the harness can add to a failure message. Each pair has a substring of one
/// diagnosis, and the mistakes for which that diagnosis is correct.
pub(crate) const DIAGNOSES: [(&str, &[&str]); 6] = [
    ("its restart finds no snapshot", &["PersistLosesSnapshot"]),
    ("its restart finds an older snapshot", &["KeepsFirstSnapshot"]),
    ("which it does not lead", &["ReadsTermInThread"]),
    (
        "lacks the previous entry",
        &["ChecksIndexOnly", "HeartbeatsSkipChecks", "HeartbeatsReturnEarly"],
    ),
    ("and does not commit it", &["HeartbeatsReturnEarly"]),
    ("has replaced its entry", &["WaitsByIndex"]),
];

pub(crate) struct Mistake {
    pub(crate) name: &'static str,
    pub(crate) test_name: &'static str,
    /// Makes the run of a seed.
    pub(crate) test: fn(u64) -> Record,
    /// A piece of the failure's message.
    pub(crate) says: &'static str,
}

/// The planted answers to 4A and 4B.
pub(crate) fn lab_4(seed: u64) -> Shards {
    shards::<shardctrler::Server, shardctrler::Clerk, shardkv::Server, shardkv::Clerk>(seed)
}

/// The planted answers to 5A to 5C.
pub(crate) fn lab_5(seed: u64) -> StoredShards {
    stored_shards::<versioned::Server, shardgrp::Controller, shardgrp::Server, shardgrp::Clerk>(
        seed,
    )
}

pub(crate) fn theatre_4(seed: u64) -> ShardTheatre<Shards> {
    ShardTheatre::of::<shardctrler::Server, shardctrler::Clerk, shardkv::Server, shardkv::Clerk>(
        seed,
    )
}

pub(crate) fn theatre_5(seed: u64) -> ShardTheatre<StoredShards> {
    ShardTheatre::with_stored_shards::<
        versioned::Server,
        shardgrp::Controller,
        shardgrp::Server,
        shardgrp::Clerk,
    >(seed)
}

macro_rules! mistakes {
    ($($subject:expr => { $($name:ident: $test:path, $says:literal;)+ })+) => {
        pub(crate) const MISTAKES: &[Mistake] = &[$($(Mistake {
            name: stringify!($name),
            test_name: stringify!($test),
            test: |seed| {
                let name = stringify!($test);
                let test = Test { name, runs_alone: name.contains("mem_"), body: $test };
                test.record($subject, seed)
            },
            says: $says,
        },)+)+];
    };
}

mistakes! {
    Theatre::of::<Raft> => {
        SameTimeouts: scenes::split_votes_2a, "draw each time-out at random";
        VotesTwice: scenes::two_candidates_2a, "after its vote for";
        ForgetsVoteOnStepDown: scenes::two_candidates_2a, "forgets its vote";
        BelievesOldReplies: scenes::late_vote_2a, "without a majority";
        IgnoresHigherTerm: scenes::deposed_leader_2a, "goes on leading";
        StaleAppendResetsTimer: scenes::timer_after_stale_append_2a, "only the current leader's";
        RefusedVoteResetsTimer: scenes::timer_after_refused_vote_2b, "only a vote that is granted";
        VotesForAnyLog: scenes::longer_stale_log_2b, "see section 5.4.1";
        ComparesLogsByLength: scenes::longer_stale_log_2b, "see section 5.4.1";
        ChecksIndexOnly: scenes::stale_tail_2b, "steps 2 and 5";
        HeartbeatsSkipChecks: scenes::stale_tail_2b, "also in one without entries";
        CommitsBeyondMatch: scenes::stale_tail_2b, "steps 2 and 5";
        TruncatesOnOldAppend: scenes::late_append_2b, "AppendEntries, step 3";
        BelievesOldAppendReplies: scenes::late_append_reply_2b, "which no majority holds";
        KeepsMatchIndex: scenes::late_append_reply_2b, "which no majority holds";
        ForgetsTerm: scenes::restart_after_vote_2c, "restarts in term 0";
        ForgetsVote: scenes::restart_after_vote_2c, "restarts without its vote";
        RepliesBeforeSync: scenes::restart_after_commit_2c, "without the committed entry";
        CountsItselfBeforeSync: scenes::restart_after_commit_2c, "without the committed entry";
        CommitsOlderTerms: scenes::figure_8_staged_2c, "section 5.4.2 and Figure 8";
        BacksUpOneByOne: scenes::long_conflict_2c, "a whole term at once";
        InstallsOldSnapshot: scenes::old_snapshot_2d, "with an older one";
        InstallDropsTail: scenes::snapshot_before_tail_2d, "Figure 13, step 6";
        InstallKeepsConflict: scenes::snapshot_over_conflict_2d, "Figure 13, step 7";
        EmptyLogHasTermZero: scenes::emptied_log_2d, "see section 5.4.1";
        LeadsInNextHold: scenes::stalled_candidate_2a, "two leaders of one term";
        LeadsInNextHold: scenes::stalled_candidate_2a, "after a stall";
        VotesInNextHold: scenes::stalled_voter_2a, "after its vote for";
        StartsInTwoHolds: scenes::stalled_leader_2b, "only a leader appends";
        ReadsTermInThread: scenes::stalled_leader_2b, "which it does not lead";
        AppendsInNextHold: scenes::stalled_follower_2b, "deletes the entry";
        ReadsEntryInNextHold: scenes::stalled_applier_2d, "applied out of order";
        AppliesOutOfOrder: scenes::stalls_at_random_2d, "applied out of order";
    }
    rafts::<Raft> => {
        KeepsVoteInNewTerm: raft_2a::many_elections_2a, "along into term";
        CallsUnderLock: raft_2a::re_election_2a, "which waits for the reply to a call";
        CommitsWithoutMajority: raft_2b::fail_no_agree_2b, "which no majority holds";
        HeartbeatsReturnEarly: raft_2b::basic_agree_2b, "takes the same steps";
        SendsAllAgain: raft_2b::rpc_bytes_2b, "bytes of messages";
        AppliesOutOfOrder: raft_2d::snapshot_basic_2d, "applied out of order";
        AppliesUnderLock: raft_2d::snapshot_basic_2d, "which sends on a full channel";
        NeverCompacts: raft_2d::snapshot_basic_2d, "bytes of log";
        PersistLosesSnapshot: raft_2d::snapshot_init_2d, "its restart finds no snapshot";
        KeepsFirstSnapshot: raft_2d::snapshot_all_crash_2d, "finds an older snapshot";
    }
    stores::<Server, Clerk> => {
        AppliesDuplicates: kv_3a::unreliable_one_key_3a, "took effect twice";
        ReadsWithoutRound: kv_3a::one_partition_3a, "a get in the minority is done";
    }
    versioned::<versioned::Server, versioned::Clerk, versioned::Lock> => {
        EmptyIsMissing: kvsrv_2::reliable_put_2, "an empty value is not a missing key";
        AlwaysMaybe: kvsrv_2::put_concurrent_reliable_2, "though no message was lost";
        NeverMaybe: kvsrv_2::unreliable_net_2, "the result is `Maybe`";
        LeaksForEachPut: kvsrv_2::mem_put_many_clients_reliable_2, "the heap grew";
        StealsLock: kvsrv_2::lock_many_clients_reliable_2, "two clients hold the lock";
    }
    KvTheatre::of::<Server, Clerk> => {
        SnapshotWithoutSessions: kv_scenes::repeat_after_restart_3b, "took effect again";
        InstallKeepsSessions: kv_scenes::repeat_after_install_3b, "must also replace that record";
        DetectsRepeatsInHandler: kv_scenes::repeated_entry_3a, "where you apply them";
        WaitsByIndex: kv_scenes::replaced_entry_3a, "has replaced its entry";
        WaitsTooLate: kv_scenes::stalls_at_random_3a, "a hang";
    }
    theatre_4 => {
        AcknowledgesAtStart: shard_scenes::uncommitted_shard_4b, "only after it has applied it";
        StartsNothingInNewTerm: shard_scenes::idle_new_leader_4b, "one of its own term";
        QueriesWithoutLog: shard_scenes::deposed_leader_4a, "put each read into the log";
        GroupReadsWithoutLog: shard_scenes::deposed_leader_4b, "put each read into the log";
        LeavingShardServesGets: shard_scenes::stale_clerk_4b, "must refuse gets too";
        NotesRefusedWrites: shard_scenes::refused_append_4b, "only if it has taken effect";
        AppliesOldConfig: shard_scenes::stalled_mover_4b, "a configuration is the next one";
        ObeysOldDelete: shard_scenes::stalled_mover_4b, "belongs to the present configuration";
        GroupDetectsRepeatsInHandler: shard_scenes::repeated_entry_4b, "detected when it is applied";
        GroupSnapshotWithoutSessions: shard_scenes::repeat_after_restart_4b, "must also hold";
    }
    theatre_5 => {
        AcknowledgesStepAtStart: shard_scenes::uncommitted_shard_5a, "only after it has applied it";
        GroupReadsWithoutLog: shard_scenes::deposed_leader_5a, "put each read into the log";
        FrozenShardServesGets: shard_scenes::stale_clerk_5a, "must refuse gets too";
    }
    rsms::<rsm::Replica<_>> => {
        WaitsInAnyTerm: rsm_4a::leader_partition_4a, "return when the term changes";
        GivesUpWhileLeading: rsm_4a::leader_partition_4a, "wait while its replica leads";
        ReusesTickets: rsm_4a::restart_replay_4a, "the output of its own command";
        StartsWithoutSnapshot: rsm_4a::snapshot_4c, "also after a restart";
        TakesNoSnapshot: rsm_4a::snapshot_4c, "no server has persisted a snapshot";
    }
    versioned_group::<rsmkv::Server, rsmkv::Clerk> => {
        DeniesRepeatedPut: kvraft_4b::unreliable_4b, "is `Maybe`";
        ReadsWithoutLog: kvraft_4b::one_partition_4b, "a get in the minority has completed";
        IgnoresLeadersSnapshot: kvraft_4c::snapshot_unreliable_recover_concurrent_partition_linearizable_4c,
            "not linearizable";
    }
    RsmTheatre::of::<rsm::Replica<_>, rsmkv::Server, rsmkv::Clerk> => {
        DoubtsEveryPut: rsm_scenes::refused_puts_6b, "it must be `Version`";
        CreatesAtAnyVersion: rsm_scenes::refused_puts_6b, "it must be `NoKey`";
        TrustsRefusals: rsm_scenes::put_of_a_deposed_leader_6b, "may have left it in the log";
        IgnoresLeadersSnapshot: rsm_scenes::lagging_replica_6c, "replace the machine";
        SnapshotsInNextHold: rsm_scenes::stalls_at_random_6c, "exactly the commands up to its index";
    }
    lab_4 => {
        DealsShardsAnew: shardctrler_4a::controller_minimal_again_4a, "would do";
        RemainderGoesByIds: shardctrler_4a::controller_unreliable_4a, "would do";
        BalancesByChance: shardctrler_4a::controller_multi_4a, "compute the same configurations";
        QueriesWithoutLog: shardctrler_4a::controller_multi_4a, "which an earlier query has seen";
        RepeatsChanges: shardctrler_4a::controller_unreliable_4a, "exactly one configuration";
        ServesAnyShard: shardkv_4b::rejection_4b, "a key of group 2";
        DeletesTooEarly: shardkv_4b::join_leave_4b, "Group 2 has fetched configuration";
        SkipsConfigs: shardkv_4b::missed_configs_4b, "one by one";
        LeavesSessions: shardkv_4b::repeat_after_move_4b, "must move with its shard";
        InstallsTwice: shardkv_4b::late_handover_4b, "must change nothing";
        InstallsOldShard: shardkv_4b::late_handover_4b, "their configuration's number";
        NeverDeletes: shardkv_4b::challenge1_delete_4b, "delete a shard once";
        WaitsForAllShards: shardkv_4b::challenge2_unaffected_4b, "a shard that stays";
    }
    lab_5 => {
        KeepsFrozenShard: shardkv_5a::delete_basic_5a, "delete a shard once";
        DeniesOwnPut: shardkv_5a::many_join_leave_unreliable_5a, "at the key's version";
        NeverRecovers: shardkv_5b::recover_ctrler_5b, "after Recover of the unfinished";
        ForgetsFreeze: shardkv_5b::restart_in_a_move_5b, "a frozen shard must refuse puts";
        InstallsRepeatedStep: shardkv_5c::late_steps_5c, "install a shard only once";
        ObeysOldSteps: shardkv_5c::late_steps_5c, "a group must refuse a step";
        OverwritesNext: shardkv_5c::rival_changes_5c, "the one that was stored first";
        SettlesAnyConfig: shardkv_5c::partition_recovery_reliable_no_clerk_5c, "went back";
        NeverGivesUp: shardkv_5c::partition_recovery_reliable_no_clerk_5c, "must notice that";
    }
}
