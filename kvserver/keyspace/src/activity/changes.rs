//! Records the names of the keys that a log entry changes, for client-side caching (`CLIENT TRACKING`).
//!
//! The other records in `Activity` may omit a write that unblocks no client, but these include every write. A client
//! that has enabled tracking is called a *tracking client*. Changes are collected only on demand: while this node has tracking clients,
//! or while another process that has tracking clients reads this replica's change feed.
//!
//! A request's metadata says which of its commands come from tracking clients. So the records also say which tracking client made a
//! write, and which keys a tracking client's script has read.

use std::mem;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::key::Key;

/// Beyond this size, the changes of one entry become a [`Change::Everything`].
const BYTES_MAX: usize = 4 << 20;

/// The cluster-wide id of a *tracking client*: a client that has enabled `CLIENT TRACKING`.
pub type TrackingId = NonZeroU64;

/// One effect of a log entry. As in Redis, a key stands for that name in all databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Change {
    /// The key was written, deleted, or removed because it had expired. The id is present if a tracking client made the
    /// write. The write may have been rolled back.
    Written(Bytes, Option<TrackingId>),
    /// A script of this tracking client has read the key.
    Read(Bytes, TrackingId),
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
    /// For each operation of the entry's batch, the tracking client that has sent it.
    pub tracking_ids: Vec<Option<TrackingId>>,
    /// The tracking client whose operation is being executed.
    tracking_id: Option<TrackingId>,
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
    /// tracking client.
    pub(crate) fn begin_unit(&mut self, position: usize) {
        self.tracking_id = self.tracking_ids.get(position).copied().flatten();
    }

    pub(crate) fn note_write(&mut self, key: &Key) {
        if self.is_on && key.is_of_client() {
            self.note(Change::Written(key.bytes().into(), self.tracking_id));
        }
    }

    /// Records that a script reads `keys`.
    #[cfg(feature = "scripts")]
    pub(crate) fn note_reads<'a>(&mut self, keys: impl Iterator<Item = &'a Bytes>) {
        if let Some(tracking_id) = self.tracking_id {
            keys.for_each(|key| self.note(Change::Read(key.clone(), tracking_id)));
        }
    }

    pub(crate) fn note(&mut self, change: Change) {
        if self.is_on && self.bytes <= BYTES_MAX && self.noted.last() != Some(&change) {
            self.bytes += change.bytes();
            self.noted.push(change);
        }
    }
}
