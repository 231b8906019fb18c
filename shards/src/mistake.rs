//! Mutation testing: deliberate bugs that the simulation must find.
//!
//! `mistake!(Name)` is true on a thread that has switched that bug on. Without the feature
//! `mistakes` it is the constant `false`, and the compiler removes the bug.

#[cfg(feature = "mistakes")]
macro_rules! mistake {
    ($name:ident) => {
        crate::mistake::ACTIVE.get() == Some(crate::mistake::Mistake::$name)
    };
}

#[cfg(not(feature = "mistakes"))]
macro_rules! mistake {
    ($name:ident) => {
        false
    };
}

pub(crate) use mistake;

#[cfg(feature = "mistakes")]
thread_local! {
    /// The bug that is switched on for this thread.
    pub(crate) static ACTIVE: std::cell::Cell<Option<Mistake>> =
        const { std::cell::Cell::new(None) };
}

/// Declares the enum `Mistake` together with the list of its variants.
macro_rules! mistakes {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A deliberate bug in the moving of shards, or in the placing of replicas.
        #[cfg(feature = "mistakes")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mistake {
            $($(#[doc = $doc])+ $name,)+
        }

        #[cfg(feature = "mistakes")]
        impl Mistake {
            /// Every variant.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Whether the bug shows only in groups that have collections.
            pub fn needs_collections(self) -> bool {
                self as usize >= Self::MissesChangedChunks as usize && !self.needs_nodes()
            }

            /// Whether the bug shows only where the controller places groups on nodes.
            pub fn needs_nodes(self) -> bool {
                self as usize >= Self::NeverBootstrapsAgain as usize
            }

            /// Switches `mistake` on for the calling thread, and all other bugs off.
            pub fn make(mistake: Option<Self>) {
                ACTIVE.set(mistake);
            }
        }
    };
}

mistakes! {
    /// The old group goes on serving slots that it has released.
    ServesAfterRelease,
    /// The new group installs a duplicate page that arrives after the move has finished.
    InstallsTwice,
    /// A group executes a step of an earlier configuration.
    ObeysOldSteps,
    /// A new migrator has released slots deleted before the new group has installed them.
    DeletesTooEarly,
    /// A late report from an old migrator settles a later configuration.
    SettlesAnyConfig,
    /// The new group ignores the sessions that come with a page.
    LeavesSessions,
    /// The new group ignores the old group's eviction horizon.
    LeavesHorizon,
    /// The old group does not tell the new group of keys that were deleted during the copy.
    SkipsDeletions,
    /// A group loses its dirty keys when it restores a snapshot.
    ForgetsChangedKeys,

    // The next bugs need collections.
    /// The old group does not send a chunk again that has changed during the copy.
    MissesChangedChunks,
    /// The old group deletes the keys of slots that have left, and not their chunks.
    LeavesChunks,
    /// The new group ignores the deliveries that come with a page.
    LeavesDeliveries,
    /// The new group gives numbers to collections and deliveries that the old group has given.
    ReusesNumbers,
    /// A group expires collections and returns deliveries in slots of which it has only a part.
    ChangesForeignSlots,

    // The bugs from here on need nodes.
    /// The planner never begins a bootstrap again that a node has failed.
    NeverBootstrapsAgain,
    /// A new group gets slots as soon as it has a leader.
    OpensBeforeAllVote,
    /// Replicas without a log may bootstrap a group that exists.
    AnyReplicaBootstraps,
    /// A node that is removed leaves the first group without a drain.
    LeavesFirstGroupFirst,
    /// The planner does not replace a replica that has lost its data.
    KeepsLostReplicas,
    /// A node deletes a dropped replica before the group has committed its removal.
    DeletesBeforeRemoval,
    /// The old group answers a withdrawal by keeping slots that it has released.
    KeepsReleasedSlots,
    /// The controller accepts the report of a migrator that does not know of the withdrawal.
    SettlesWithdrawnChange,
    /// A leader removes each voter that its own copy of the desired placement does not want.
    LaggingRosterRemoves,
    /// A new replica gets the id that a dropped one had on its node.
    WantsDroppedIdAgain,
}
