//! Feature levels, which guarantee that replaying a log entry has the same result as its first execution.
//!
//! The log contains commands as their clients sent them. Every replica executes them, and executes them again after a
//! restart. So a release with a new command, a different cost or a different error text would replay an old log to a
//! different state, and would disagree with replicas of older releases.
//!
//! To prevent that, each group's replicated state has a *feature level*. The level selects the available commands (by
//! the field `level` in the command table), the [`Rules`] and the format of snapshots. A state begins at level 1. Its
//! leader raises the level with a log entry, [`Op::RaiseLevel`](crate::Op::RaiseLevel): to [`Level::OLDEST_SERVED`] at
//! once, and further when all members support a higher level.
//!
//! A level never changes after its release. The tests in `kvserver/tests/replay` check that, and those in
//! `kvserver/cluster/src/node/tests` check it for clusters with several groups.

pub(crate) mod costs;
mod four;
mod one;
mod rules;
pub(crate) mod sizes;
pub(crate) mod three;
mod two;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use rules::Rules;

/// The feature level of a replicated state: the version that defines what its log entries do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(u32);

impl Level {
    /// The level of release 0.1.0, and of every state that has not been raised.
    pub const ONE: Self = Self(1);

    /// The level of release 0.2.0.
    pub const TWO: Self = Self(2);

    /// The level of release 0.3.0.
    pub const THREE: Self = Self(3);

    /// The level of release 0.4.0.
    pub const FOUR: Self = Self(4);

    /// The level of release 0.5.0.
    pub const FIVE: Self = Self(5);

    /// The lowest level at which this build serves clients. It only replays the entries of lower levels: a leader raises
    /// its group to this level before it executes a request.
    pub const OLDEST_SERVED: Self = Self::FIVE;

    /// The highest level that this build knows.
    pub const HIGHEST: Self = Self::FIVE;

    /// The level with this number, which this build may not know. Numbers begin at 1.
    pub const fn new(number: u32) -> Self {
        Self(if number == 0 { 1 } else { number })
    }

    /// The level's number.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The first release that knows this level; `None` if this build does not know it.
    ///
    /// Entries and snapshots carry this text, so that an older build can name the release it needs.
    pub fn first_release(self) -> Option<&'static str> {
        match self {
            Self::ONE => Some("0.1.0"),
            Self::TWO => Some("0.2.0"),
            Self::THREE => Some("0.3.0"),
            Self::FOUR => Some("0.4.0"),
            Self::FIVE => Some("0.5.0"),
            _ => None,
        }
    }

    /// Fails if this build does not know the level. `release` is the release name that the entry or snapshot carries.
    pub fn check_known(self, release: &[u8]) -> Result<(), UnknownLevel> {
        if self.first_release().is_some() {
            return Ok(());
        }
        Err(UnknownLevel { level: self, release: release.escape_ascii().to_string() })
    }

    /// Fails, with a message for the operator, unless this build can keep a cluster at the level.
    #[doc(hidden)]
    pub fn check_served(self) -> Result<(), String> {
        let release = env!("CARGO_PKG_VERSION");
        if self < Self::OLDEST_SERVED {
            let oldest = Self::OLDEST_SERVED;
            Err(format!(
                "Oarlock {release} raises every cluster to level {oldest}; remove this setting"
            ))
        } else if self > Self::HIGHEST {
            Err(format!("Oarlock {release} knows feature levels up to {}", Self::HIGHEST))
        } else {
            Ok(())
        }
    }

    /// The rules by which entries are executed at this level.
    #[doc(hidden)]
    pub fn rules(self) -> &'static Rules {
        match self {
            Self::ONE => &one::RULES,
            Self::TWO => &two::RULES,
            Self::THREE => &three::RULES,
            Self::FOUR => &four::RULES,
            _ => &rules::RULES,
        }
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::ONE
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A log entry or snapshot has a feature level that this build does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data is of level {level}, and this build knows levels up to {}; run Oarlock {release} or later",
    Level::HIGHEST
)]
#[non_exhaustive]
pub struct UnknownLevel {
    /// The level of the entry or snapshot.
    pub level: Level,
    /// The first release that knows the level.
    pub release: String,
}

impl UnknownLevel {
    /// Whether `message` contains the text of this error. When a Raft replica stops because of an error, it keeps only
    /// the error's text, so the caller cannot match on the type.
    pub fn is_reported_in(message: &str) -> bool {
        message.contains(", and this build knows levels up to ")
    }
}
