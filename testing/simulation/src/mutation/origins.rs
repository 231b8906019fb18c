//! What each mutant is modelled on: a bug of a real system, or the text that warns of it.

use oarlock_simulation::Mutant;

/// The origin of `mutant`, if it is listed.
pub(super) fn of(mutant: Mutant) -> Option<&'static str> {
    let name = mutant.to_string();
    ORIGINS.iter().find(|(listed, _)| *listed == name).map(|(_, origin)| *origin)
}

/// `project#number` is an issue of that project. Sections and figures are those of the Raft paper,
/// and "dissertation" is Ongaro's.
const ORIGINS: &[(&str, &str)] = &[
    ("CommitsOlderTerms", "LogCabin#44; Figure 8"),
    (
        "ForgetsVote",
        "sofa-jraft#1243, #1245: votes were given, and asked for, before they were saved",
    ),
    ("ForgetsTerm", "hashicorp/raft#661: term and vote are saved apart"),
    ("RepliesBeforeSync", "yugabyte-db#32875, d-engine#446"),
    ("CountsItselfBeforeSync", "etcd#14370: a cluster of one answered before its log was saved"),
    ("LostMemoryCounts", "section 5: what is persistent must be"),
    ("ForgetsWhatLeadersHad", "section 5: the same, for a leader"),
    ("VotesForAnyLog", "openraft#1220, databend#16175: a stale log could win"),
    ("ComparesLogsByLength", "section 5.4.1"),
    ("VotesTwice", "section 5.2"),
    ("ForgetsVoteOnStepDown", "CCF#8094, eliben/raft#27"),
    ("ChecksIndexOnly", "openraft#1795: entries were sent without the one before them"),
    ("CommitsBeyondMatch", "Figure 2: the minimum with the last new entry"),
    ("TruncatesOnOldAppend", "Figure 2: only if an entry conflicts"),
    (
        "BelievesOldReplies",
        "etcd#20418: an answer to an earlier question was taken for the later's",
    ),
    ("AppliesOutOfOrder", "section 5.3"),
    ("CountsTruncatedAsDurable", "openraft#1802: committed with fewer than a majority"),
    ("InstallDropsTail", "Figure 13, step 6: entries behind the snapshot stay"),
    ("InstallKeepsConflict", "Figure 13, step 7: a log that conflicts goes"),
    ("ReadsWithoutRound", "etcd and Consul, 2014: stale reads of a deposed leader"),
    ("ReadsBeforeOwnCommit", "etcd#7331, tikv#6340, redisraft#18"),
    ("LooksBeforeReadIndex", "dissertation, 6.4: a follower waits until it has applied the index"),
    ("CommitsAnyEntryThere", "section 5.3: index and term make an entry, not its index"),
    ("StaleAppendResetsTimer", "section 5.2"),
    ("RefusedVoteResetsTimer", "section 5.2"),
    ("SameTimeouts", "section 9.3: votes split for ever"),
    ("IgnoresHigherTerm", "section 5.1"),
    ("NeverStepsDown", "Cloudflare, 2 November 2020; cockroach#104042"),
    ("BacksUpOneByOne", "section 5.3: a message for each term, not for each entry"),
    ("SendsAllAgain", "section 5.3"),
    ("NeverCompacts", "section 7"),
    ("ChangesInOneStep", "the dissertation's method, flawed until 10 July 2015; hydro#3192"),
    ("SkipsJointConsensus", "section 6, Figure 10"),
    ("CountsNewVotersOnly", "section 6: majorities of both"),
    ("KeepsTruncatedConfiguration", "openraft#1808: a superseded membership was kept"),
    ("SnapshotsLatestConfiguration", "section 7: the configuration as of the last included index"),
    ("PreVoteHidesTerm", "etcd#8243, etcd#8501, openraft#1796, canonical/raft#279"),
    ("NoDirectorySync", "ClickHouse#111339"),
    ("NoLogSync", "etcd#14143: unsynced writes were counted on"),
    ("NoSnapshotSync", "etcd#14098, etcd#14140"),
    ("ExpiresByWallClock", "a clock that is set forward ends a lock that is still held"),
    ("AppliesDuplicates", "section 8"),
    ("SnapshotWithoutSessions", "dissertation, 6.3: sessions are part of the state"),
    ("RetriesUnderNewNumber", "dissertation, 6.3"),
    ("ReadsFromAnyPeer", "section 8: reads of a follower are stale"),
    ("RaisesWithoutLearners", "a learner gets the log, though it has no vote"),
    ("RaisesByOldAnswers", "a member may have gone back to the old build since it answered"),
    ("BatchesBeforeRaise", "a new build uses what it knows, not what all members know"),
    ("ReplaysByHighestLevel", "a script that was refused succeeds when a newer build replays it"),
    ("SnapshotWithoutLevel", "the level is part of the state"),
    ("ServesAfterRelease", "kvrocks-controller#210: two nodes served a slot"),
    ("InstallsTwice", "yugabyte-db#32163: a repeated apply hid newer values"),
    ("ObeysOldSteps", "rethinkdb#5289: a late message revived an empty member"),
    ("DeletesTooEarly", "Valkey 9: a fail-over at a migration's last step may lose data"),
    ("SettlesAnyConfig", "lab 5C: an old controller comes back"),
    ("LeavesSessions", "lab 4B: a retry at the new group counts again"),
    ("LeavesHorizon", "dissertation, 6.3: sessions expire"),
    ("SkipsDeletions", "a deleted key comes back after a copy"),
    ("ForgetsChangedKeys", "lab 4B: a restart in the middle of a migration"),
];
