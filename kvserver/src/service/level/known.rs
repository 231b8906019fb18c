//! The highest level that a node knows its store to have.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use oarlock_keyspace::Level;

use crate::machine::PublishedLevel;

/// The feature level of this node's own state, or a higher one that another member has reported.
///
/// Levels never decrease, so the store has at least this level.
pub(crate) struct KnownLevel {
    own: Arc<PublishedLevel>,
    heard: AtomicU32,
    /// [`Level::OLDEST_SERVED`]. Tests lower it, to have several served levels between which a group can rise.
    pub(crate) oldest_served: Level,
}

impl KnownLevel {
    pub(crate) fn new(own: Arc<PublishedLevel>, oldest_served: Level) -> Arc<Self> {
        Arc::new(Self { own, heard: AtomicU32::new(0), oldest_served })
    }

    pub(crate) fn get(&self) -> Level {
        self.own.get().max(Level::new(self.heard.load(Ordering::Acquire)))
    }

    /// Whether the store is known to have a level at which this build serves. A store at a lower level may have members
    /// that would misread this build's requests.
    pub(crate) fn is_served(&self) -> bool {
        self.get() >= self.oldest_served
    }

    /// Notes that the state of another member has `level`.
    pub(crate) fn hear(&self, level: Level) {
        self.heard.fetch_max(level.min(Level::HIGHEST).number(), Ordering::AcqRel);
    }
}
