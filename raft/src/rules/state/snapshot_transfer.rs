//! The transfer of a snapshot to a follower that needs entries which the leader has compacted.

use std::time::Instant;

use oarlock_storage::{SnapshotMeta, StorageError};

use crate::message::InstallSnapshotArgs;
use crate::types::{Index, PeerId, Snapshot, Term};

/// A snapshot transfer to one follower. The handle keeps the snapshot readable even after a newer
/// one has replaced it.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotTransfer {
    pub(crate) snapshot: Snapshot,
    /// The offset of the next chunk, in bytes.
    pub(crate) offset: u64,
    /// When the chunk in flight was sent, if there is one.
    pub(crate) sent_at: Option<Instant>,
    /// When the chunk at `offset` was sent for the first time.
    pub(crate) first_sent_at: Option<Instant>,
    /// A multiplier for the time that the leader waits for the reply to a chunk. It doubles with
    /// each resend, because the link may just be slow, and resending would then only add to the
    /// delay.
    pub(crate) timeout_factor: u32,
}

/// The leader's record of a chunk, kept to interpret the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SentChunk {
    pub(crate) term: Term,
    pub(crate) leader_id: PeerId,
    pub(crate) last_included: Index,
    pub(crate) offset: u64,
    /// The most bytes that the chunk may have.
    pub(crate) len_max: usize,
}

impl SentChunk {
    /// Verifies the checksum of this chunk's range in `snapshot`.
    pub(crate) fn check(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        snapshot.check(usize::try_from(self.offset).unwrap_or(usize::MAX), self.len_max)
    }

    /// Copies this chunk out of `snapshot`, as the arguments of `InstallSnapshot`.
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
