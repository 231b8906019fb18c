//! Mistakes made on purpose, to see whether the simulation finds them. Without the feature `mistakes`,
//! `mistake!(Name)` is plain `false`.

#[cfg(feature = "mistakes")]
macro_rules! mistake {
    ($name:ident) => {
        crate::mistake::MADE.get() == Some(crate::mistake::Mistake::$name)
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
    pub(crate) static MADE: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

macro_rules! mistakes {
    ($($(#[doc = $what:literal])+ $name:ident,)+) => {
        /// One way to get moves wrong.
        #[cfg(feature = "mistakes")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mistake {
            $($(#[doc = $what])+ $name,)+
        }

        #[cfg(feature = "mistakes")]
        impl Mistake {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Has this thread make `mistake` from now on, and no other.
            pub fn make(mistake: Option<Self>) {
                MADE.set(mistake);
            }
        }
    };
}

mistakes! {
    /// The old group goes on serving slots that it has released.
    ServesAfterRelease,
    /// A page that comes again after the move is installed again.
    InstallsTwice,
    /// A group obeys a step of an earlier configuration.
    ObeysOldSteps,
    /// A new migrator takes released slots for installed ones, and has them deleted.
    DeletesTooEarly,
    /// An old migrator's report settles a later configuration.
    SettlesAnyConfig,
    /// Sessions stay at the old group.
    LeavesSessions,
    /// The new group does not learn up to which number the old group has evicted sessions.
    LeavesHorizon,
    /// Keys that are deleted during the copy stay at the new group.
    SkipsDeletions,
    /// A snapshot does not hold which keys have changed during the copy.
    ForgetsChangedKeys,
}
