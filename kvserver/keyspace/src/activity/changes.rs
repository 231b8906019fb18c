//! Records the names of the keys that a log entry changes, for client-side caching (`CLIENT TRACKING`).
//!
//! The other records in `Activity` may omit a write that unblocks no client, but these include every write. A client
//! that has enabled tracking is called a *tracker*. Changes are collected only on demand: while this node has trackers,
//! or while another process that has trackers reads this replica's change feed.
//!
//! A request's metadata says which of its commands come from trackers. So the records also say which tracker made a
//! write, and which keys a tracker's script has read.

use std::mem;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::key::Key;

/// Beyond this size, the changes of one entry become a [`Change::Everything`].
const BYTES_MAX: usize = 4 << 20;

/// The cluster-wide id of a *tracker*: a client that has enabled `CLIENT TRACKING`.
pub type TrackerId = NonZeroU64;

/// One effect of a log entry. As in Redis, a key stands for that name in all databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Change {
    /// The key was written, deleted, or removed because it had expired. The id is present if a tracking client made the
    /// write. The write may have been rolled back.
    Written(Bytes, Option<TrackerId>),
    /// A script of this tracker has read the key.
    Read(Bytes, TrackerId),
    /// The group has gained or lost slots.
    SlotsMoved,
    /// Any key may have changed.
    Everything,
}

impl Change {
    /// About how much memory the change takes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Written(key, _) | Self::Read(key, _) => size_of::<Self>() + key.len(),
            Self::SlotsMoved | Self::Everything => size_of::<Self>(),
        }
    }
}

/// The changes of the current log entry, in order.
#[derive(Debug, Default)]
pub struct Changes {
    /// Whether changes are recorded. The owner of the keyspace must then [take](Self::take) them after each entry.
    pub is_on: bool,
    /// For each operation of the entry's batch, the tracker that has sent it.
    pub trackers: Vec<Option<TrackerId>>,
    /// The tracker whose operation is being executed.
    tracker: Option<TrackerId>,
    noted: Vec<Change>,
    bytes: usize,
}

impl Changes {
    /// Ends the entry, and returns its changes; `None` if they were not recorded.
    pub fn take(&mut self) -> Option<Vec<Change>> {
        if !self.is_on {
            return None;
        }
        let Self { noted, bytes, .. } = mem::take(self);
        Some(if bytes > BYTES_MAX { vec![Change::Everything] } else { noted })
    }

    /// Starts the command or transaction at this `position` of the batch, so that its changes are attributed to its
    /// tracker.
    pub(crate) fn begin_unit(&mut self, position: usize) {
        self.tracker = self.trackers.get(position).copied().flatten();
    }

    pub(crate) fn note_write(&mut self, key: &Key) {
        if self.is_on && key.is_of_client() {
            self.note(Change::Written(key.bytes().into(), self.tracker));
        }
    }

    /// Records that a script reads `keys`.
    #[cfg(feature = "scripts")]
    pub(crate) fn note_reads<'a>(&mut self, keys: impl Iterator<Item = &'a Bytes>) {
        if let Some(tracker) = self.tracker {
            keys.for_each(|key| self.note(Change::Read(key.clone(), tracker)));
        }
    }

    pub(crate) fn note(&mut self, change: Change) {
        if self.is_on && self.bytes <= BYTES_MAX && self.noted.last() != Some(&change) {
            self.bytes += change.bytes();
            self.noted.push(change);
        }
    }
}
