//! The mistakes that can be built into Raft, and the lab tests that ought to find them.

/// A bug that can be planted in Raft.
pub(crate) struct Planted {
    /// The value of `OARLOCK_MISTAKE` that plants it.
    pub(crate) name: &'static str,
    /// The bug's effect, as a clause for a table.
    pub(crate) what: &'static str,
    /// The short names of the tests that should find this bug. The list is empty if the bug is in a
    /// feature that no lab uses, such as membership changes or forwarded reads. Unit tests and the
    /// simulation cover those bugs.
    pub(crate) tests: &'static [&'static str],
}

/// All mistakes of `raft/src/mistake.rs`.
pub(crate) const CATALOGUE: &[Planted] = &[
    Planted {
        name: "CommitsOlderTerms",
        what: "an entry of an older term counts as committed once a majority has it (Figure 8)",
        tests: &["figure_8_2c", "figure_8_unreliable_2c"],
    },
    Planted {
        name: "ForgetsVote",
        what: "a vote is not persisted: a restarted peer votes again in the same term",
        tests: &["persist2_2c"],
    },
    Planted {
        name: "ForgetsTerm",
        what: "term and vote are not persisted",
        tests: &["persist1_2c"],
    },
    Planted {
        name: "RepliesBeforeSync",
        what: "a follower acknowledges entries before they are on its disk",
        tests: &["reliable_churn_2c"],
    },
    Planted {
        name: "CountsItselfBeforeSync",
        what: "a leader counts its own copy of an entry before that is on its disk",
        tests: &["figure_8_2c"],
    },
    Planted {
        name: "LostMemoryCounts",
        what: "a peer that lost what it had on disk votes and counts as before",
        tests: &[],
    },
    Planted {
        name: "ForgetsWhatLeadersHad",
        what: "a leader that is set back to an older copy of its directory votes and counts as before",
        tests: &[],
    },
    Planted {
        name: "VotesForAnyLog",
        what: "a vote goes to any candidate, whatever its log",
        tests: &["persist2_2c", "rejoin_2b"],
    },
    Planted {
        name: "ComparesLogsByLength",
        what: "logs are compared by length, not by their last term first",
        tests: &["rejoin_2b"],
    },
    Planted {
        name: "VotesTwice",
        what: "a vote is given twice in one term",
        tests: &["many_elections_2a"],
    },
    Planted {
        name: "ForgetsVoteOnStepDown",
        what: "a peer that steps down within its term forgets its vote of that term",
        tests: &["figure_8_unreliable_2c"],
    },
    Planted {
        name: "ChecksIndexOnly",
        what: "the consistency check looks at the index before the entries, not at its term",
        tests: &["rejoin_2b"],
    },
    Planted {
        name: "CommitsBeyondMatch",
        what: "a follower commits up to `leader_commit`, even behind what the leader vouched for",
        tests: &["rejoin_2b"],
    },
    Planted {
        name: "TruncatesOnOldAppend",
        what: "an old `AppendEntries` truncates entries that came after it",
        tests: &["unreliable_agree_2c"],
    },
    Planted {
        name: "BelievesOldReplies",
        what: "a reply to a request of an older term counts in this one",
        tests: &["figure_8_unreliable_2c"],
    },
    Planted {
        name: "AppliesOutOfOrder",
        what: "committed entries reach the service out of order",
        tests: &["snapshot_basic_2d"],
    },
    Planted {
        name: "CountsTruncatedAsDurable",
        what: "a truncated entry goes on counting as on disk",
        tests: &["rejoin_2b"],
    },
    Planted {
        name: "InstallDropsTail",
        what: "an installed snapshot drops the entries behind it too, and what they promised",
        tests: &["snapshot_install_un_crash_2d"],
    },
    Planted {
        name: "InstallKeepsConflict",
        what: "an installed snapshot keeps a log that conflicts with it",
        tests: &["snapshot_install_2d"],
    },
    Planted {
        name: "ReadsWithoutRound",
        what: "a read is served without a round of messages that proves leadership",
        tests: &["one_partition_3a"],
    },
    Planted {
        name: "ReadsBeforeOwnCommit",
        what: "a new leader serves reads before it has committed anything in its term",
        tests: &["persist_partition_unreliable_linearizable_3a"],
    },
    Planted {
        name: "LooksBeforeReadIndex",
        what: "a peer that was told a read's index looks before it has applied that",
        tests: &[],
    },
    Planted {
        name: "CommitsAnyEntryThere",
        what: "of a peer that was told a read's index, whatever stands there in its log is committed",
        tests: &[],
    },
    Planted {
        name: "StaleAppendResetsTimer",
        what: "an `AppendEntries` of an older term puts off the election",
        tests: &["re_election_2a"],
    },
    Planted {
        name: "RefusedVoteResetsTimer",
        what: "a refused vote puts off the election",
        tests: &["rejoin_2b"],
    },
    Planted {
        name: "SameTimeouts",
        what: "all peers have the same election time-out",
        tests: &["many_elections_2a"],
    },
    Planted {
        name: "IgnoresHigherTerm",
        what: "a leader ignores a higher term in a reply",
        tests: &["re_election_2a"],
    },
    Planted {
        name: "NeverStepsDown",
        what: "a leader that hears no majority goes on as if it led",
        tests: &["re_election_2a"],
    },
    Planted {
        name: "BacksUpOneByOne",
        what: "a conflict is searched one entry at a time",
        tests: &["backup_2b"],
    },
    Planted {
        name: "SendsAllAgain",
        what: "every message carries the whole log from the last acknowledged entry on",
        tests: &["rpc_bytes_2b", "count_2b"],
    },
    Planted {
        name: "NeverCompacts",
        what: "the log before a snapshot is kept",
        tests: &["snapshot_basic_2d"],
    },
    Planted {
        name: "ChangesInOneStep",
        what: "a change of one voter is one step, and a leader begins it before it has committed \
               anything in its term (the flaw found in the dissertation's method in 2015)",
        tests: &[],
    },
    Planted {
        name: "SkipsJointConsensus",
        what: "a change of any voters is one step: old and new majorities need not overlap",
        tests: &[],
    },
    Planted {
        name: "CountsNewVotersOnly",
        what: "while a change of voters is under way, a majority of the new ones is enough",
        tests: &[],
    },
    Planted {
        name: "KeepsTruncatedConfiguration",
        what: "a configuration stays in force though its entry was truncated",
        tests: &[],
    },
    Planted {
        name: "SnapshotsLatestConfiguration",
        what: "a snapshot holds the latest configuration, not the one at its last entry",
        tests: &[],
    },
    Planted {
        name: "PreVoteHidesTerm",
        what: "a pre-vote does not tell its candidate of a higher term",
        tests: &["rejoin_2b"],
    },
];
