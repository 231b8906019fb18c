//! Deliberate bugs in the behaviour of a whole node, for mutation testing. The simulation that runs
//! whole nodes must detect each of them.
//!
//! Each bug is an `is_made()` condition in the code that it breaks, in this crate or in one that
//! depends on it. Without the Cargo feature `mistakes`, which no release build has, the condition
//! is the constant `false`.

/// Declares the enum together with the list of its variants.
macro_rules! mistakes {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A deliberate bug in what a node does around its replicas.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum NodeMistake {
            $($(#[doc = $doc])+ $name,)+
        }

        #[cfg(feature = "mistakes")]
        impl NodeMistake {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

mistakes! {
    /// A node that receives no log entries does not make its blocked clients poll the leader.
    BlockedClientsStayBlind,
    /// A node that receives no log entries still considers itself in step.
    InvitesWhileStalled,
    /// A job is acknowledged although its worker's connection is reset right after the reply.
    ConfirmsAtReset,
    /// A request does not name its callers, so the store cannot check them.
    TrustsOwnUsers,
    /// A change of users or settings succeeds although a group has not applied it.
    DropsErrorsOfSettings,
    /// A node that receives no log entries does not disconnect its subscribers.
    KeepsBlindSubscribers,
    /// A node forgets a removed group without reading its last pub/sub messages.
    ClosesGroupWithoutGap,
    /// A subscription begins while the last messages of a removed group have yet to be delivered.
    SubscribesBeforeDrain,
    /// A group checks the time only against the wall clocks of its own voters. So a new group,
    /// whose only voter is the node that bootstraps it, trusts that node's clock.
    TrustsFoundersClock,
    /// If the nodes' wall clocks disagree, the one that is furthest ahead is used.
    LaterClockWins,
    /// A group goes on expiring the keys of slots that it has released.
    ExpiresAtBothGroups,
    /// An entry has a result that depends on the machine that applies it.
    DependsOnTheMachine,
    /// If one group fails, the results of the other groups in the same request are discarded.
    FailsWholeBatch,
    /// The steps of a move reach a group only through the migrator's own node.
    RelaysNoStep,
    /// A node that was removed by hand joins again if its own list has it.
    RejoinsAfterRemoval,
    /// A new node does not replace a voter at whose address another node answers.
    KeepsDisplacedVoter,
    /// A backup copies each group at a different point in time.
    BacksUpGroupByGroup,
    /// A node that may miss changes sends its tracking clients a null invalidation instead of their key names.
    InvalidatesWithoutNames,
    /// The reply to a write waits for its invalidations only if the writer has a cache itself.
    FencesOnlyForOwnCache,
    /// A change feed reader encodes its poll as the wrong type. That encoding fails while the
    /// reader's thread restores a snapshot.
    EncodesQuestionAsState,
    /// A node that wakes from a pause executes the writes that disconnected clients have left in its sockets.
    WritesForDepartedClients,
    /// A node that wakes from a pause sends the writes that it had read before the pause.
    SendsWritesFromBeforePause,
    /// A subscription reads the ACL from the leader, and so fails at a node that cannot reach one.
    RefusesSubscriptions,
    /// All commands that a killed client has sent are executed.
    KilledClientsGoOn,
    /// The reply to `CLIENT KILL` does not wait for the killed client's request in flight.
    AnswersKillAtOnce,
    /// A replica drops the results that do not fit into their session.
    ForgetsLongReplies,
    /// The commands that a client has pipelined after a slow script share the script's log entry.
    /// So they see the time from before the script ran.
    SharesSlowSlotWithPipeline,
    /// A node does not check the operations of a gateway.
    TrustsGateways,
    /// A gateway accepts feed events that a node has filtered before a new subscription was added to the filter.
    TakesEventsOfOldInterest,
    /// A gateway keeps its connection to a node that does not reply to heartbeats.
    WaitsForSilentNode,
}

#[cfg(feature = "mistakes")]
static MADE: std::sync::OnceLock<NodeMistake> = std::sync::OnceLock::new();

impl NodeMistake {
    /// Switches this bug on in all threads, for the rest of the process's life.
    #[cfg(feature = "mistakes")]
    pub fn make(self) {
        MADE.set(self).expect("a process makes one mistake");
    }

    /// Whether this bug is switched on.
    #[cfg(feature = "mistakes")]
    pub fn is_made(self) -> bool {
        MADE.get() == Some(&self)
    }

    /// Whether this bug is switched on: never, without the feature `mistakes`.
    #[cfg(not(feature = "mistakes"))]
    pub const fn is_made(self) -> bool {
        false
    }
}
