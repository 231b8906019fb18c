//! Mutation testing: deliberate bugs that the simulation must find.
//!
//! `mistake!(Name)` is true on a thread that has switched that bug on. Outside the unit tests and
//! without the feature `mistakes` it is the constant `false`, and the compiler removes the bug.

#[cfg(any(test, feature = "mistakes"))]
macro_rules! mistake {
    ($name:ident) => {
        crate::mistake::ACTIVE.get() == Some(crate::mistake::Mistake::$name)
    };
}

#[cfg(not(any(test, feature = "mistakes")))]
macro_rules! mistake {
    ($name:ident) => {
        false
    };
}

pub(crate) use mistake;

#[cfg(any(test, feature = "mistakes"))]
thread_local! {
    /// The bug that is switched on for this thread.
    pub(crate) static ACTIVE: std::cell::Cell<Option<Mistake>> =
        const { std::cell::Cell::new(None) };
}

/// Declares the enum `Mistake` together with the list of its variants.
macro_rules! mistakes {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A deliberate bug in the moving of shards, or in the placing of replicas.
        #[cfg(any(test, feature = "mistakes"))]
        #[cfg_attr(not(feature = "mistakes"), allow(unreachable_pub))]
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
                let bugs = Self::MissesChangedChunks as usize..=Self::ChangesForeignSlots as usize;
                bugs.contains(&(self as usize))
            }

            /// Whether the bug is in code that only the labs' [`Group`](crate::Group) runs. The simulations do not find
            /// such a bug, so a unit test in this file checks for it.
            pub fn is_of_labs(self) -> bool {
                self == Self::ForgetsChangedKeys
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
    /// A new migrator makes the old group delete released slots before the new group has installed them.
    DeletesTooEarly,
    /// A late report from an old migrator settles a later configuration.
    SettlesAnyConfig,
    /// The new group ignores the sessions that come with a page.
    LeavesSessions,
    /// The new group ignores the old group's eviction horizon.
    LeavesHorizon,
    /// The old group does not tell the new group of keys that were deleted during the copy.
    SkipsDeletions,
    /// A group of the labs loses its dirty keys when it restores a snapshot.
    ForgetsChangedKeys,

    // The next bugs need collections.
    /// If a chunk of a collection changes after the old group has sent it, the old group does not send it again.
    MissesChangedChunks,
    /// After slots have moved away, the old group deletes their keys, but not the chunks that hold the elements of
    /// their collections.
    LeavesChunks,
    /// The new group ignores the leases that come with a page.
    LeavesLeases,
    /// The new group reuses numbers that the old group has already assigned to collections and leases.
    ReusesNumbers,
    /// A group expires collections, and requeues popped elements whose leases have ended, in slots of which it has only
    /// some records.
    ChangesForeignSlots,

    // The bugs from here on are in the placing of replicas, and in withdrawals.
    /// The planner never restarts a group's bootstrap after a node has failed during it.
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
    /// When a move is cancelled, the old group reports that it keeps the slots, although it has already stopped serving
    /// them.
    KeepsReleasedSlots,
    /// The controller accepts a migrator's report that all moves are done, although the change is being rolled back.
    SettlesWithdrawnChange,
    /// A leader removes every voter that is missing from its own, possibly stale, copy of the desired placement.
    LaggingRosterRemoves,
    /// A new replica gets the id that a dropped one had on its node.
    WantsDroppedIdAgain,
}

#[cfg(test)]
mod tests {
    use oarlock_kvserver::Op;
    use oarlock_raft::{EntryId, StateMachine};

    use super::{ACTIVE, Mistake};
    use crate::rules::{Command, Cursor, Numbering, Release, Request, Step};
    use crate::{Group, GroupId, Move, SLOTS};

    /// Writes a key while its slot is leaving. Returns whether a snapshot gives the same state.
    fn is_leaving_group_restored() -> bool {
        let old = GroupId(1);
        let slot_move = Move { num: 1, slots: 0..SLOTS, from: Some(old), to: GroupId(2) };
        let export = Step::Export { from: Cursor::default(), page_bytes: 1, release: Release::No };
        let put = Op::Put { key: "key".into(), value: "value".into() };
        let write = Request::Write(Numbering::new(1).next(1), vec![put]);

        let mut group = Group::standalone(old);
        group.apply(EntryId::new(1, 1), Command::Step(slot_move, export));
        group.apply(EntryId::new(2, 1), Command::Request(write));

        let mut restored = Group::new(old);
        restored.restore(&group.snapshot()).unwrap();
        restored.snapshot() == group.snapshot()
    }

    #[test]
    fn a_group_of_the_labs_keeps_its_dirty_keys_in_a_snapshot() {
        assert!(is_leaving_group_restored());

        ACTIVE.set(Some(Mistake::ForgetsChangedKeys));
        let is_restored_with_mistake = is_leaving_group_restored();
        ACTIVE.set(None);
        assert!(!is_restored_with_mistake);
    }
}
