//! The table of all invariants, and the count of how often each was checked.

use serde::{Deserialize, Serialize};

macro_rules! invariants {
    (
        cluster { $($(#[doc = $cluster_doc:literal])+ $cluster:ident = $cluster_number:literal,)+ }
        upgrade { $($(#[doc = $upgrade_doc:literal])+ $upgrade:ident = $upgrade_number:literal,)+ }
        shards { $($(#[doc = $shards_doc:literal])+ $shards:ident = $shards_number:literal,)+ }
        queues { $($(#[doc = $queues_doc:literal])+ $queues:ident = $queues_number:literal,)+ }
        waiters { $($(#[doc = $waiters_doc:literal])+ $waiters:ident = $waiters_number:literal,)+ }
        placement { $($(#[doc = $placement_doc:literal])+ $placement:ident = $placement_number:literal,)+ }
        nodes { $($(#[doc = $nodes_doc:literal])+ $nodes:ident = $nodes_number:literal,)+ }
        drills { $($(#[doc = $drills_doc:literal])+ $drills:ident = $drills_number:literal,)+ }
    ) => {
        /// A property that every run must have. Sections and figures are those of the Raft paper.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Invariant {
            $($(#[doc = $cluster_doc])+ $cluster = $cluster_number,)+
            $($(#[doc = $upgrade_doc])+ $upgrade = $upgrade_number,)+
            $($(#[doc = $shards_doc])+ $shards = $shards_number,)+
            $($(#[doc = $queues_doc])+ $queues = $queues_number,)+
            $($(#[doc = $waiters_doc])+ $waiters = $waiters_number,)+
            $($(#[doc = $placement_doc])+ $placement = $placement_number,)+
            $($(#[doc = $nodes_doc])+ $nodes = $nodes_number,)+
            $($(#[doc = $drills_doc])+ $drills = $drills_number,)+
        }

        impl Invariant {
            /// The invariants of the cluster simulation, by number.
            pub const OF_CLUSTER: &[Self] = &[$(Self::$cluster,)+];
            /// The invariants of the cluster simulation with an upgrade, by number.
            pub const OF_UPGRADE: &[Self] =
                &[$(Self::$cluster,)+ $(Self::$upgrade,)+ $(Self::$queues,)+ $(Self::$waiters,)+];
            /// The invariants of the placement simulation, by number.
            pub const OF_PLACEMENT: &[Self] =
                &[$(Self::$shards,)+ $(Self::$queues,)+ $(Self::$placement,)+];
            /// The invariants of the simulation of whole nodes, by number.
            pub const OF_NODES: &[Self] = &[$(Self::$nodes,)+];
            /// The invariants that whole nodes check only in disaster recovery drills, by number.
            pub const OF_DRILLS: &[Self] = &[$(Self::$drills,)+];
        }
    };
}

invariants! {
    cluster {
        /// At most one peer leads a term (Figure 3).
        ElectionSafety = 1,
        /// A leader only appends to its log (Figure 3).
        LeaderAppendOnly = 2,
        /// Two logs that hold an entry with the same index and term are identical up to that
        /// entry, payloads included (Figure 3).
        LogMatching = 3,
        /// A leader's log holds every entry that was committed in an earlier term (Figure 3).
        LeaderCompleteness = 4,
        /// No two peers commit or apply different entries at one index (Figure 3).
        StateMachineSafety = 5,
        /// A follower acknowledges only entries that are on its disk, with the leader's terms.
        AppendDurableBeforeReply = 6,
        /// A term or vote is on disk before a message mentions it, a candidate's own vote included.
        VoteDurableBeforeSent = 7,
        /// A peer votes for at most one candidate per term, even across restarts.
        OneVoteATerm = 8,
        /// A peer's term never falls, and a peer never restarts below a term that it has sent.
        TermNeverFalls = 9,
        /// A running peer's commit index never falls, and lies between its snapshot and the end
        /// of its log.
        CommitNeverFalls = 10,
        /// A leader commits only entries that are on the disks of a majority, in each half of a
        /// joint configuration.
        CommittedByMajority = 11,
        /// A leader counts replicas only for entries of its own term (section 5.4.2).
        CommittedInOwnTerm = 12,
        /// A peer applies every committed entry once and in order, and no other entry.
        AppliedInOrder = 13,
        /// After a crash, recovery finds exactly the state that the disk had confirmed as durable. The one write that
        /// was in progress may or may not be included.
        RecoveredAsAcknowledged = 14,
        /// A data directory opens after every crash.
        StartsAfterCrash = 15,
        /// A snapshot covers only entries that its peer has applied or received as committed.
        SnapshotWithinApplied = 16,
        /// At one index, the state has the same bytes at every peer.
        StatesEqual = 17,
        /// A request with a client id and a sequence number takes effect once, and every retry gets the result of the
        /// first execution.
        ExactlyOnce = 18,
        /// An acknowledged write is ordered after every write whose effect some client had seen before this write was
        /// issued.
        WritesLinearizable = 19,
        /// A read returns a value that was written. That value is at least as new as every write whose effect some
        /// client had seen before the read was issued.
        ReadsLinearizable = 20,
        /// An entry that a follower acknowledged in a term stays in its log during that term.
        AcknowledgedStays = 21,
        /// A follower's disk holds the entry at the leader's match index for that follower.
        MatchIsTrue = 22,
        /// A peer adopts a higher term that it sees in a reply or from a leader (section 5.1).
        TermsAreHeeded = 23,
        /// Only the current leader or a granted vote resets the election timer (section 5.2).
        TimersAreHeeded = 24,
        /// A reply to a request of an older term changes nothing at a leader.
        OldRepliesIgnored = 25,
        /// Election timeouts are drawn at random (section 5.2).
        TimeoutsDiffer = 26,
        /// A leader that hears from no majority for two election timeouts steps down.
        LeaderHearsMajority = 27,
        /// A leader finds where a follower's log diverges with about one message for each term in
        /// the two logs (section 5.3).
        ConflictsAreShort = 28,
        /// On a network without faults, each entry is sent to each follower about once.
        EntriesSentOnce = 29,
        /// The log after the snapshot stays within its size limit.
        LogIsCompacted = 30,
        /// Once faults end, a leader is elected within bounded time and stays.
        LeaderAfterHealing = 31,
        /// Once faults end, every request is answered and every peer catches up in bounded time.
        ProgressAfterHealing = 32,
        /// Once faults end, every member holds every acknowledged write.
        AcknowledgedIsReadable = 33,
        /// The history of the clerks' operations is linearizable.
        HistoryLinearizable = 34,
        /// A peer uses the latest configuration in its log (section 6).
        ConfigurationOfLog = 35,
        /// A snapshot holds the configuration that was in force at its last entry (section 7).
        ConfigurationOfSnapshot = 36,
        /// A leader appends a configuration only after the previous one is committed.
        OneChangeAtATime = 37,
        /// Majorities of any two configurations that may be in force share a voter (section 6).
        MajoritiesOverlap = 38,
        /// A leader has the votes of a majority, in each half of a joint configuration.
        ElectedByMajority = 39,
        /// A peer shuts down as removed only if its removal is committed. Conversely, a removed peer does shut down
        /// once it can reach a member that knows of the removal.
        RemovedPeersLeave = 40,
        /// A membership change that is reported as done is committed, and is never undone. The last change of a run
        /// either completes, or is refused for a valid reason.
        ChangesAreDone = 41,
        /// A peer whose data directory was lost reports the loss, and counts in no majority.
        LostDirectoriesAreNoticed = 42,
        /// A node refuses to start from another node's data directory.
        ForeignDirectoriesRefused = 43,
        /// A key lives for its whole time to live, regardless of the wall clocks. It expires at the
        /// same entry on all peers and does not reappear, and the replicated clock never goes back.
        /// No single wall clock can move the replicated Unix time forward.
        NeverEarlyNeverBack = 44,
        /// Once faults end, every key expires within the longest time to live plus one second.
        KeysExpire = 45,
    }
    upgrade {
        /// An entry is executed at the feature level that the preceding log has set. Replaying it,
        /// after a restart or from a snapshot, gives the same results and state as the first
        /// execution.
        ReplayGivesAnswers = 46,
        /// No node receives an entry or a snapshot above the feature level that its build supports.
        NothingAboveItsLevel = 47,
        /// Once faults end and all members have the new build, the feature level is raised in
        /// bounded time.
        LevelIsRaised = 48,
    }
    shards {
        /// At any time, at most one group serves a slot.
        OneOwner = 101,
        /// The group that owns a key holds the effects of all requests that were executed on that key, and its replies
        /// reflect them.
        NothingLost = 102,
        /// Repeating a request or a configuration change has no effect and returns the original result, even if the
        /// repetition reaches a different group.
        NothingTwice = 103,
        /// Once all slot migrations of a configuration have finished, each key is served by the group that the
        /// configuration names, and no other group still stores the key.
        NothingLeftBehind = 104,
        /// A replica that restores a snapshot and applies the rest of the log has the same state as one that applies
        /// the whole log.
        RecoveredAlike = 105,
        /// A group refuses a step of a slot migration only if the migration has been cancelled. Clients see errors only
        /// in runs in which sessions are evicted.
        NoErrors = 106,
        /// Once faults end, all migrations finish in bounded time while clients write, and every
        /// request is answered.
        MigrationsFinish = 107,
    }
    queues {
        /// Every pushed job is either in its queue, in the right order, or leased to a worker. That holds until a
        /// worker acknowledges the job or the queue's key is deleted. A copy of a queue keeps its jobs for its whole
        /// TTL.
        JobsAreKept = 201,
        /// Collections store their elements in blocks called chunks. No collection lacks a chunk, and each chunk either
        /// belongs to exactly one key or is awaiting garbage collection.
        ChunksHaveOneOwner = 202,
        /// A popped job is leased to its worker, and the lease has a unique id (its receipt). If the worker never
        /// acknowledges the job, the job returns to its queue, but not before the lease expires.
        LeasesEnd = 203,
    }
    waiters {
        /// If a node has applied every committed entry and a queue has jobs, at least one of the
        /// node's clients that are blocked on that queue is awake.
        NoWakeUpIsLost = 204,
        /// A client in a blocking pop writes to the log only if it has evidence that a job exists. There are three
        /// kinds of evidence: its node's state has a job, its read-only check has found one, or its previous pop did
        /// not have to wait.
        IdleWaitersOnlyRead = 205,
    }
    placement {
        /// When a group is bootstrapped, only one of its replicas ever becomes leader with an empty log. The controller
        /// never bootstraps a group a second time once that group may own slots.
        BootstrappedOnce = 301,
        /// A new group is assigned slots only after it has committed a configuration in which all its planned replicas
        /// are voters.
        SlotsAfterAllVote = 302,
        /// A node is removed from group 1, which holds the cluster's membership, only when it is no longer a voter in
        /// any other group. The exception is a node that is considered broken, and is replaced without first moving its
        /// replicas away.
        NodesLeaveLast = 303,
        /// No node deletes a replica that is a voter in its group's committed configuration.
        ReplicasAreDeletedLast = 304,
        /// Once a replica has been dropped from the desired placement (the controller's plan of where replicas belong),
        /// the same replica is never added to it again.
        ReplicasAreWantedOnce = 305,
        /// No group removes a replica that the latest desired placement includes.
        NoChangeIsUndone = 306,
        /// A cancelled change of slot ownership is marked as finished only when its slots are back at their original
        /// owners, or are being moved back.
        WithdrawalsHold = 307,
        /// Once faults end, each group gets its configured number of healthy replicas, or one on
        /// each healthy node, without the administrator's help.
        ReplicasAreMadeAnew = 308,
        /// After the administrator has also removed the broken nodes, every change completes or is cancelled. Each
        /// group then has exactly the replicas that the controller has planned, and every replica catches up.
        ChangesEnd = 309,
        /// At the end of a run, replicas and leaders are balanced. Moving a single replica would neither spread its
        /// group over the zones more evenly, nor even out the nodes' replica counts. No leadership transfer would even
        /// out the nodes' leader counts.
        PlacementIsEven = 310,
    }
    nodes {
        /// A node exits only if it is asked to, if it is removed, or if it starts on a full disk.
        NodesKeepRunning = 401,
        /// Once faults end, every node becomes ready and reports no health findings, and every
        /// change completes.
        ClusterHeals = 402,
        /// No comparison finds a replica that differs, or a damaged file.
        ReplicasAgree = 403,
        /// Each error says whether its command was executed.
        ErrorsAreDocumented = 404,
        /// The history of all clients at all nodes is linearizable.
        KeysAreLinearizable = 405,
        /// While a link is cut, a node does not reply `UNKNOWNRESULT` for a group whose leader it
        /// can still reach.
        GroupsFailAlone = 406,
        /// A slot migration completes even while one link is cut.
        SlotsMovePastOneCutLink = 407,
        /// Every job whose push was acknowledged reaches a worker that reads it.
        NoJobIsLost = 408,
        /// A blocking pop does not time out while its queue has a job.
        PopsTimeOutOnlyWithoutJobs = 409,
        /// A node that no longer receives log entries reports that it is not ready, and gives Sentinel clients no
        /// master address.
        StalledNodesTurnClientsAway = 410,
        /// A subscriber gets every message soon, or is disconnected.
        SubscribersMissNothing = 411,
        /// No subscriber receives a message twice, a message that was refused, or a message that
        /// was acknowledged before it subscribed. All subscribers see the same order.
        SubscribersSeeOneOrder = 412,
        /// A revoked permission gives no access at any node, not even through a script or a
        /// subscription.
        TakenRightsAreGone = 413,
        /// A setting applies in every group once its change is acknowledged.
        SettingsHoldEverywhere = 414,
        /// Each key expires with a single event, and not before its true expiry time, even if one
        /// wall clock is wrong.
        KeysExpireOnceAndNeverEarly = 415,
        /// A backup contains all writes that were acknowledged before it began. If it contains a
        /// write, it also contains all earlier writes.
        BackupsAreOfOneMoment = 416,
        /// A client with `CLIENT TRACKING` receives an invalidation soon after a change, and before
        /// the reply to a later `PING`.
        CachesAreInvalidated = 417,
        /// A client with `CLIENT TRACKING` but without `BCAST` always receives invalidations that name keys. It never
        /// receives the null invalidation that flushes the whole cache, even when its node may have missed changes.
        InvalidationsHaveNames = 418,
        /// If a write on one connection invalidates a key that another connection to the same node tracks, the node
        /// sends the invalidation no later than the reply to the write.
        InvalidationsPrecedeReplies = 419,
        /// A write with an unknown outcome takes effect within five seconds of its error, or never.
        NoWriteLandsLate = 420,
        /// A node that resumes after a long pause executes no write of a client that has
        /// disconnected.
        PausedNodesDropWrites = 421,
        /// A subscriber gets no error, except for a missing permission.
        SubscribersGetNoError = 422,
        /// A client makes no more writes once the `CLIENT KILL` for it has been acknowledged.
        KilledClientsWriteNoMore = 423,
        /// A quick leader change causes no `UNKNOWNRESULT` at a healthy node, even if the reply is
        /// large.
        LongRepliesOutlastLeaders = 424,
        /// If a pipeline runs a long script and then acquires a lock, the lock's TTL starts only after the script has
        /// finished.
        LocksLastBehindLongScripts = 425,
        /// A hash field expires, but not before its true expiry time.
        FieldsExpireAndNeverEarly = 426,
        /// A `volatile-` policy brings the data below its limit, and evicts no key without an
        /// expiry. No evicted key comes back.
        EvictionKeepsToItsPolicy = 427,
        /// A point-in-time restore either fails, or contains every write that was acknowledged by
        /// the target time and no later write.
        RestoresAreOfTheirMoment = 428,
        /// The clients of a gateway notice the failure of one node or one link only as a short pause. They get no
        /// error, and their connections stay open.
        GatewaysHideFaults = 429,
        /// While nothing is broken, no command fails and no connection is closed, however slow the links are.
        HealthyClustersServe = 430,
        /// No node or gateway allocates more than its machine's memory.
        HostsStayWithinMemory = 431,
        /// An increment that is acknowledged has taken effect exactly once.
        CommandsExecuteOnce = 432,
        /// No read sees a part of a transaction.
        TransactionsAreAtomic = 433,
        /// A transaction is aborted if a key that it watches has changed.
        WatchesDetectChanges = 434,
        /// `BLMOVE` neither loses nor duplicates an element.
        ListMovesKeepElements = 435,
        /// A consumer group delivers each entry of its stream once, and keeps it pending until it is acknowledged.
        StreamGroupsDeliverOnce = 436,
        /// A lock has a single holder, which keeps it for as long as it renews the lock in time.
        RenewedLocksHaveOneHolder = 437,
        /// A full store refuses writes that add data, keeps its data, and serves pops and
        /// deletions.
        FullStoresKeepData = 438,
        /// A large value is read as it was written.
        LargeValuesArriveWhole = 439,
    }
    drills {
        /// A restore that reports success has every write that was acknowledged by its target, even if the clocks were
        /// ahead or the listings lag. Without faults, a restore of the latest state succeeds.
        SuccessfulRestoresAreWhole = 501,
        /// A promoted standby has every write that was acknowledged before the time that it reports, unless it reports
        /// an obstacle. With one group, its data is always a prefix of the history.
        PromotionsKeepPrefix = 502,
        /// If the old site comes back after a promotion, both sites report the split brain.
        BothSitesReportSplitBrain = 503,
        /// A cluster that was started empty under an old cluster id changes nothing in the bucket, and reports why.
        /// The old cluster can still be restored.
        EmptyClustersLeaveBackupsAlone = 504,
    }
}

impl Invariant {
    /// The number by which failures and documents name the invariant.
    pub const fn number(self) -> usize {
        self as usize
    }

    /// The message for a violation of the invariant.
    pub(crate) fn violation(self, description: &str) -> String {
        format!("invariant {} ({self:?}): {description}", self.number())
    }

    /// The number of the invariant whose violation `message` reports.
    pub fn number_in(message: &str) -> Option<usize> {
        message.split_once("invariant ")?.1.split(' ').next()?.parse().ok()
    }
}

const HIGHEST_NUMBER: usize = Invariant::OF_DRILLS[Invariant::OF_DRILLS.len() - 1].number();

/// How often each invariant was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks(Vec<u64>);

impl Default for Checks {
    fn default() -> Self {
        Self(vec![0; HIGHEST_NUMBER + 1])
    }
}

impl Checks {
    /// Counts one check of `invariant`. If `holds` is false, fails the run with a panic. The
    /// message contains the invariant's number and name, and the text from `describe`.
    #[track_caller]
    pub(crate) fn require(
        &mut self,
        invariant: Invariant,
        holds: bool,
        describe: impl FnOnce() -> String,
    ) {
        self.passed(invariant);
        assert!(holds, "{}", invariant.violation(&describe()));
    }

    /// Counts a check that the caller has already found to pass.
    pub(crate) fn passed(&mut self, invariant: Invariant) {
        self.0[invariant.number()] += 1;
    }

    /// How often `invariant` was checked.
    pub fn of(&self, invariant: Invariant) -> u64 {
        self.0[invariant.number()]
    }

    /// How many checks there were of all invariants together.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Adds the checks of another run.
    pub(crate) fn merge(&mut self, other: &Self) {
        for (sum, count) in self.0.iter_mut().zip(&other.0) {
            *sum += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    #[test]
    fn the_invariants_of_each_simulation_are_numbered_without_gaps() {
        let queues_at = Invariant::OF_UPGRADE.partition_point(|it| *it < Invariant::JobsAreKept);
        let (upgrade_invariants, queue_invariants) = Invariant::OF_UPGRADE.split_at(queues_at);
        let placement_invariants = |numbers: Range<usize>| -> Vec<Invariant> {
            let all = Invariant::OF_PLACEMENT.iter().copied();
            all.filter(|it| numbers.contains(&it.number())).collect()
        };
        let tables = [
            (1, upgrade_invariants),
            (101, &placement_invariants(101..201)),
            (201, queue_invariants),
            (301, &placement_invariants(301..401)),
            (401, Invariant::OF_NODES),
            (501, Invariant::OF_DRILLS),
        ];
        for (first, table) in tables {
            for (number, invariant) in (first..).zip(table) {
                assert_eq!(invariant.number(), number, "{invariant:?}");
            }
        }
    }
}
