//! The highest level that a node knows its store to have.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::Level;

use crate::machine::PublishedLevel;

/// The feature level of this node's own state, or a higher one that another member has reported.
///
/// Levels never decrease, so the store has at least this level, and every member can decode the request metadata that
/// it allows.
pub(crate) struct KnownLevel {
    own: Arc<PublishedLevel>,
    heard: AtomicU32,
}

impl KnownLevel {
    pub(crate) fn new(own: Arc<PublishedLevel>) -> Arc<Self> {
        Arc::new(Self { own, heard: AtomicU32::new(0) })
    }

    pub(crate) fn get(&self) -> Level {
        self.own.get().max(Level::new(self.heard.load(Ordering::Acquire)))
    }

    /// Notes that the state of another member has `level`.
    pub(crate) fn hear(&self, level: Level) {
        if NodeMistake::GoesByOwnLevel.is_made() {
            return;
        }
        self.heard.fetch_max(level.min(Level::HIGHEST).number(), Ordering::AcqRel);
    }
}
