//! A snapshot on its way to a follower that needs entries its leader no longer has.

use std::time::Instant;

use oarlock_storage::{SnapshotMeta, StorageError};

use crate::message::InstallSnapshotArgs;
use crate::types::{Index, PeerId, Snapshot, Term};

/// A snapshot on its way to one follower. The handle keeps it readable though a newer one comes.
#[derive(Debug)]
pub(crate) struct SnapshotTransfer {
    pub(crate) snapshot: Snapshot,
    /// The offset of the piece to send next, in bytes.
    pub(crate) offset: u64,
    /// When the piece under way was sent, if one is.
    pub(crate) sent_at: Option<Instant>,
    /// So many times the usual patience an answer gets: over a slow link, what is sent again only makes others wait.
    pub(crate) patience: u32,
}

/// Which piece was sent, to be compared when the reply comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SentChunk {
    pub(crate) term: Term,
    pub(crate) leader_id: PeerId,
    pub(crate) last_included: Index,
    pub(crate) offset: u64,
    /// The most bytes the piece may have.
    pub(crate) len_max: usize,
}

impl SentChunk {
    /// Whether that part of `snapshot` still has its checksum.
    pub(crate) fn check(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        snapshot.check(usize::try_from(self.offset).unwrap_or(usize::MAX), self.len_max)
    }

    /// The piece itself, of `snapshot`.
    pub(crate) fn of(&self, snapshot: &Snapshot) -> InstallSnapshotArgs {
        let SnapshotMeta { last_included, configuration } = &snapshot.meta;
        let len = snapshot.len();
        let from = usize::try_from(self.offset).unwrap_or(usize::MAX).min(len);
        let data = snapshot.copy(from, self.len_max);
        InstallSnapshotArgs {
            term: self.term,
            leader_id: self.leader_id,
            last_included: *last_included,
            configuration: configuration.to_vec(),
            offset: from as u64,
            done: from + data.len() == len,
            data,
        }
    }
}
