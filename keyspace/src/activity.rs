//! Notes which keys an entry of the log has written, so that a node can wake the clients that wait
//! for them. The notes are no part of the state.

use crate::key::{Key, Kind, Value};

/// What has happened to the keys since the last [`reset`](Self::reset).
#[derive(Debug, Default)]
pub struct Activity {
    /// Whether anything is noted. The owner of the keyspace must then reset the notes regularly.
    pub is_on: bool,
    positions: Vec<u64>,
    has_flushed: bool,
    has_news: bool,
}

impl Activity {
    /// The [positions](crate::commands::AwaitedKey::position) of the keys that were written or
    /// deleted, in order and each once. A write that was rolled back may be among them.
    pub fn positions(&mut self) -> &[u64] {
        self.positions.sort_unstable();
        self.positions.dedup();
        &self.positions
    }

    /// Whether a database was flushed. Its keys are not among the positions.
    pub fn has_flushed(&self) -> bool {
        self.has_flushed
    }

    /// Whether a write may have ended a wait: it made a list or a sorted set, or changed a stream.
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// Forgets all notes.
    pub fn reset(&mut self) {
        self.positions.clear();
        self.has_flushed = false;
        self.has_news = false;
    }

    /// Notes that `key` gets `value`, or is deleted.
    pub(crate) fn note_write(&mut self, key: &Key, value: Option<&Value>) {
        if self.is_on {
            self.positions.push(key.position());
            self.has_news |= value.is_some_and(|value| value.kind == Kind::Stream);
        }
    }

    /// Notes that `value` is no change to a collection that was there, but a whole new value.
    pub(crate) fn note_new_value(&mut self, value: Option<&Value>) {
        self.has_news |= value.is_some_and(|it| matches!(it.kind, Kind::List | Kind::SortedSet));
    }

    pub(crate) fn note_flush(&mut self) {
        self.has_flushed = true;
    }
}
