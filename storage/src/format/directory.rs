//! The layout of the `IDENTITY` file, and of the two slots of the `VOTE` file.

use super::SECTOR_BYTES;
use super::block::{self, BlockError, FIELDS_AT, get_u32, get_u64, put_u32, put_u64};
use super::state::Generation;
use crate::{HardState, StorageId};

const IDENTITY_MAGIC: [u8; 8] = *b"OARLKIDN";
const SLOT_MAGIC: [u8; 8] = *b"OARLKVOT";

/// The length of the identity file.
pub(crate) const IDENTITY_BYTES: usize = SECTOR_BYTES;
/// The length of a slot: one sector, written whole or not at all.
pub(crate) const SLOT_BYTES: usize = SECTOR_BYTES;
/// The distance between the slots, which puts them in different disk blocks.
pub(crate) const SLOT_STRIDE: usize = 4096;

const HAS_VOTE: u32 = 1;
const ALONE: u32 = 2;

/// The node and cluster that a directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster the node belongs to; 0 if none was given.
    pub cluster_id: u64,
    /// The node's own id.
    pub node_id: u64,
}

impl Identity {
    /// Encodes the identity file.
    pub(crate) fn encode(self, storage_id: StorageId) -> [u8; IDENTITY_BYTES] {
        let mut block = [0; IDENTITY_BYTES];
        put_u64(&mut block, FIELDS_AT, self.cluster_id);
        put_u64(&mut block, FIELDS_AT + 8, self.node_id);
        put_u64(&mut block, FIELDS_AT + 16, storage_id.0);
        block::finalize(&mut block, IDENTITY_MAGIC);
        block
    }

    /// Decodes the identity file. The storage id is 0 in a directory of Oarlock 0.1.
    pub(crate) fn decode(block: &[u8]) -> Result<(Self, StorageId), BlockError> {
        if block.len() != IDENTITY_BYTES {
            return Err(BlockError::Damaged);
        }
        block::check(block, IDENTITY_MAGIC)?;
        let field = |i: usize| get_u64(block, FIELDS_AT + 8 * i);
        Ok((Self { cluster_id: field(0), node_id: field(1) }, StorageId(field(2))))
    }
}

/// One of the two records in the file `VOTE`: a second copy of the term and vote (hard state). The
/// first copy is in a batch of the log. This record is written only after that batch is durable, so
/// it also proves that the batch existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VoteSlot {
    pub(crate) identity: Identity,
    pub(crate) generation: Generation,
    pub(crate) hard_state: HardState,
    /// The batch that holds the first copy.
    pub(crate) batch: u64,
    /// Whether that batch holds nothing else, so that it can be rebuilt from this slot.
    pub(crate) alone: bool,
}

impl VoteSlot {
    pub(crate) fn encode(&self) -> [u8; SLOT_BYTES] {
        let mut block = [0; SLOT_BYTES];
        let fields = [
            self.identity.cluster_id,
            self.identity.node_id,
            self.generation.0,
            self.hard_state.current_term,
            self.hard_state.voted_for.unwrap_or(0),
            self.batch,
        ];
        for (i, field) in fields.into_iter().enumerate() {
            put_u64(&mut block, FIELDS_AT + 8 * i, field);
        }

        let vote = if self.hard_state.voted_for.is_some() { HAS_VOTE } else { 0 };
        let alone = if self.alone { ALONE } else { 0 };
        put_u32(&mut block, FIELDS_AT + 48, vote | alone);
        block::finalize(&mut block, SLOT_MAGIC);
        block
    }

    pub(crate) fn decode(block: &[u8]) -> Result<Self, BlockError> {
        if block.len() != SLOT_BYTES {
            return Err(BlockError::Damaged);
        }

        block::check(block, SLOT_MAGIC)?;
        let field = |i: usize| get_u64(block, FIELDS_AT + 8 * i);
        let flags = get_u32(block, FIELDS_AT + 48);
        Ok(Self {
            identity: Identity { cluster_id: field(0), node_id: field(1) },
            generation: Generation(field(2)),
            hard_state: HardState {
                current_term: field(3),
                voted_for: (flags & HAS_VOTE != 0).then(|| field(4)),
            },
            batch: field(5),
            alone: flags & ALONE != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_and_vote_slot_round_trip() {
        let identity = Identity { cluster_id: 5, node_id: 6 };
        let storage_id = StorageId(7);
        assert_eq!(Identity::decode(&identity.encode(storage_id)), Ok((identity, storage_id)));
        for (voted_for, alone) in [(None, false), (Some(0), true), (Some(9), false)] {
            let slot = VoteSlot {
                identity,
                generation: Generation(7),
                hard_state: HardState { current_term: 8, voted_for },
                batch: 10,
                alone,
            };
            assert_eq!(VoteSlot::decode(&slot.encode()), Ok(slot));
        }
    }

    #[test]
    fn a_newer_major_version_is_distinguished_from_corruption() {
        let mut block = Identity { cluster_id: 5, node_id: 6 }.encode(StorageId(7));
        block[12] = 6;
        assert_eq!(Identity::decode(&block), Err(BlockError::Damaged));
        let crc = {
            let mut hasher = crc32fast::Hasher::new();
            hasher.update(&block[..8]);
            hasher.update(&block[12..]);
            hasher.finalize()
        };
        put_u32(&mut block, 8, crc);
        assert_eq!(Identity::decode(&block), Err(BlockError::Newer(6)));
        assert_eq!(Identity::decode(&block[..100]), Err(BlockError::Damaged));
    }
}
