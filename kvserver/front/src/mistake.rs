//! Deliberate bugs of a whole node, for mutation testing: the simulation of nodes must find each.
//!
//! A mutant is one condition at the place that it breaks, in this crate or in one above it. Without the
//! feature `mistakes`, which no release has, the condition is the constant `false`.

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
    /// A node makes its requests for the level of its own state, and so may ask for no delivery.
    GoesByOwnLevel,
    /// A node that gets no entries does not let its waiters ask the leader.
    WaitersStayBlind,
    /// A node that gets no entries takes itself to be in step.
    InvitesWhileStalled,
    /// A job counts as read although its worker's connection is reset right after the reply.
    ConfirmsAtReset,
    /// A request does not name its callers, so the store cannot check them.
    TrustsOwnUsers,
    /// A change of users or settings succeeds although a group has not taken it.
    DropsErrorsOfSettings,
    /// A node that gets no entries keeps its subscribers.
    KeepsBlindSubscribers,
    /// A node forgets a group that has left without getting its last messages.
    ClosesGroupWithoutGap,
    /// A subscription begins while the last messages of a group that has left are still to come.
    SubscribesBeforeDrain,
    /// A group goes by the wall clocks of its own voters, and so a new one by that of its founder.
    TrustsFoundersClock,
    /// Of wall clocks that disagree, the latest counts.
    LaterClockWins,
    /// A group goes on expiring the keys of slots that it has released.
    ExpiresAtBothGroups,
    /// An entry has a result that depends on the machine that applies it.
    DependsOnTheMachine,
    /// A group that fails takes the answers of the other groups in its request with it.
    FailsWholeBatch,
    /// The steps of a move reach a group only through the migrator's own node.
    RelaysNoStep,
    /// A node that was removed by hand joins again if its own list has it.
    RejoinsAfterRemoval,
    /// A new node does not replace a voter at whose address another node answers.
    KeepsDisplacedVoter,
    /// A backup copies each group as it is at a moment of its own.
    BacksUpGroupByGroup,
    /// A node that may miss changes sends its trackers null in place of the names of their keys.
    InvalidatesWithoutNames,
    /// The reply to a write waits for its invalidations only if the writer has a cache itself.
    FencesOnlyForOwnCache,
    /// A relay encodes its question as another type, which fails while its thread restores a snapshot.
    EncodesQuestionAsState,
    /// A node that wakes from a pause executes the writes that departed clients have left in its sockets.
    WritesForDepartedClients,
    /// A node that wakes from a pause sends the writes that it had read before the pause.
    SendsWritesFromBeforePause,
    /// A subscription asks the leader for the users, and gets the error of a node that reaches none.
    RefusesSubscriptions,
    /// All commands that a killed client has sent are executed.
    KilledClientsGoOn,
    /// The reply to `CLIENT KILL` does not wait for the killed client's request in flight.
    AnswersKillAtOnce,
    /// A replica drops the answers for which their session has no room.
    ForgetsLongReplies,
    /// The commands behind a long script go into its entry, and so get the time from before it.
    SharesTurnWithPipeline,
    /// A node does not check the operations of a gateway.
    TrustsGateways,
    /// A gateway takes news that a node has selected before a client subscribed.
    TakesNewsOfOldInterest,
    /// A gateway keeps its connection to a node that answers no beat.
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
