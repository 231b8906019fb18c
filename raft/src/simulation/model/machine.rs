//! The state machine of a peer in the model.

use crate::fingerprint::{Hashed, fingerprint};
use crate::types::{Entry, Index, PeerId, Snapshot};

/// A state machine whose state is a hash of all the entries that it has applied, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Machine {
    /// The index of the last applied entry.
    pub index: Index,
    digest: u64,
}

impl Machine {
    /// The size of a snapshot.
    pub const SNAPSHOT_BYTES: usize = 16;

    /// The state after `entry`.
    #[must_use]
    pub fn after(self, entry: &Entry) -> Self {
        Self { index: entry.id.index, digest: fingerprint(&(self.digest, Hashed(entry))) as u64 }
    }

    /// The state in `snapshot`.
    pub fn from_snapshot(snapshot: &Snapshot) -> Self {
        let bytes = (*snapshot.bytes()).try_into().expect("a snapshot is complete");
        let halves = u128::from_le_bytes(bytes);
        let digest = (halves >> 64) as u64 ^ halves as u64;
        Self { index: snapshot.meta.last_included.index, digest }
    }

    /// Both halves of a snapshot depend on its author, so that a snapshot which was assembled from
    /// the chunks of different leaders restores a wrong state.
    pub(super) fn to_snapshot(self, author: PeerId) -> Vec<u8> {
        [(self.digest ^ author.0).to_le_bytes(), author.0.to_le_bytes()].concat()
    }
}
