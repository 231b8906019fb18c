//! The header of a segment, which occupies its first 4 KiB.
//!
//! The header records the state of the log after all earlier segments, except for their entries.
//! The log can therefore be read starting at any segment, and removing old segments never loses the
//! hard state or the snapshot references.

use super::block::{
    self, BlockError, FIELDS_AT, FormatVersion, get_u32, get_u64, put_u32, put_u64,
};
use super::sector_sums::sums_bytes;
use super::state::{Generation, LogState, REF_BYTES, SnapshotRef};
use super::{HEAD_BYTES, Identity, SECTOR_BYTES};
use crate::HardState;

const MAGIC: [u8; 8] = *b"OARLKSEG";

const HAS_VOTE: u32 = 1;
const HAS_CURRENT: u32 = 2;
const HAS_PREVIOUS: u32 = 4;
const LAST_TERM_KNOWN: u32 = 8;
const RECYCLED: u32 = 16;
const KNOWN_FLAGS: u32 = 31;

const SUMS_CRC_AT: usize = 120 + 2 * REF_BYTES;
const BLOCK_BYTES_AT: usize = SUMS_CRC_AT + 4;

/// The header of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHead {
    pub(crate) identity: Identity,
    pub(crate) number: u64,
    /// A random number that is repeated in every batch of this segment, so that stale bytes from
    /// another file are never accepted as one of its batches.
    pub(crate) salt: u64,
    pub(crate) file_bytes: u64,
    pub(crate) first_batch: u64,
    /// The chain value at the end of the previous segment.
    pub(crate) previous_chain: u32,
    /// The number of *born batches*: batches that were already written and synced before the file
    /// was renamed to its final name. They cannot be torn, so a defect in one is always corruption.
    /// Recovery creates such files when it copies the last segment.
    pub(crate) born_batches: u64,
    /// Set for a *recycled* segment: an old file that Oarlock 0.1 reused without zeroing it. In
    /// such a file, a table with the checksum of each sector's old content follows the header, and
    /// this is the CRC of that table. `None` for a zero-filled segment.
    pub(crate) sums_crc: Option<u32>,
    /// The size of a disk block. Each appended batch begins at a multiple of it, so that a power
    /// failure during the write cannot destroy an earlier batch.
    ///
    /// The batches that recovery copied into the file (`born_batches`) are aligned only to sectors.
    /// That is safe because their blocks are never written again once the file has its final name.
    pub(crate) block_bytes: u32,
    pub(crate) state: LogState,
}

impl SegmentHead {
    /// Where the first batch begins.
    pub(crate) fn batches_at(&self) -> u64 {
        let sums_bytes = self.sums_crc.map_or(0, |_| sums_bytes(self.file_bytes));
        HEAD_BYTES as u64 + sums_bytes.next_multiple_of(u64::from(self.block_bytes))
    }

    /// The padding before the first batch.
    pub(crate) fn padding_bytes(&self) -> u64 {
        let sums_bytes = self.sums_crc.map_or(0, |_| sums_bytes(self.file_bytes));
        self.batches_at() - HEAD_BYTES as u64 - sums_bytes
    }

    pub(crate) fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut block = [0; HEAD_BYTES];
        let state = &self.state;
        let fields = [
            self.identity.cluster_id,
            self.identity.node_id,
            self.number,
            self.salt,
            self.file_bytes,
            self.first_batch,
            self.born_batches,
            state.last_index,
            state.last_term.unwrap_or(0),
            state.generation.0,
            state.hard_state.current_term,
            state.hard_state.voted_for.unwrap_or(0),
        ];
        for (i, field) in fields.into_iter().enumerate() {
            put_u64(&mut block, FIELDS_AT + 8 * i, field);
        }

        let mut flags = 0;
        if state.hard_state.voted_for.is_some() {
            flags |= HAS_VOTE;
        }

        if state.last_term.is_some() {
            flags |= LAST_TERM_KNOWN;
        }

        if let Some(current) = state.current {
            flags |= HAS_CURRENT;
            current.encode(&mut block, 120);
        }

        if let Some(previous) = state.previous {
            flags |= HAS_PREVIOUS;
            previous.encode(&mut block, 120 + REF_BYTES);
        }

        if let Some(crc) = self.sums_crc {
            flags |= RECYCLED;
            put_u32(&mut block, SUMS_CRC_AT, crc);
        }

        put_u32(&mut block, 112, self.previous_chain);
        put_u32(&mut block, 116, flags);
        let version = if self.block_bytes as usize != SECTOR_BYTES {
            put_u32(&mut block, BLOCK_BYTES_AT, self.block_bytes);
            FormatVersion::V4
        } else if self.sums_crc.is_some() {
            FormatVersion::V2
        } else {
            FormatVersion::V1
        };
        block::finalize_as(version, &mut block, MAGIC);
        block
    }

    pub(crate) fn decode(block: &[u8]) -> Result<Self, BlockError> {
        assert_eq!(block.len(), HEAD_BYTES, "the caller reads a whole head");
        block::check(block, MAGIC)?;
        let field = |i: usize| get_u64(block, FIELDS_AT + 8 * i);
        let flags = get_u32(block, 116);
        if flags & !KNOWN_FLAGS != 0 {
            return Err(BlockError::Damaged);
        }

        let when = |flag: u32| flags & flag != 0;
        let block_bytes = match get_u32(block, BLOCK_BYTES_AT) {
            0 => SECTOR_BYTES as u32,
            bytes if bytes.is_power_of_two() && bytes as usize > SECTOR_BYTES => bytes,
            _ => return Err(BlockError::Damaged),
        };
        Ok(Self {
            block_bytes,
            identity: Identity { cluster_id: field(0), node_id: field(1) },
            number: field(2),
            salt: field(3),
            file_bytes: field(4),
            first_batch: field(5),
            born_batches: field(6),
            previous_chain: get_u32(block, 112),
            sums_crc: when(RECYCLED).then(|| get_u32(block, SUMS_CRC_AT)),
            state: LogState {
                last_index: field(7),
                last_term: when(LAST_TERM_KNOWN).then(|| field(8)),
                generation: Generation(field(9)),
                hard_state: HardState {
                    current_term: field(10),
                    voted_for: when(HAS_VOTE).then(|| field(11)),
                },
                current: when(HAS_CURRENT).then(|| SnapshotRef::decode(block, 120)),
                previous: when(HAS_PREVIOUS).then(|| SnapshotRef::decode(block, 120 + REF_BYTES)),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EntryId;

    pub(crate) fn sample() -> SegmentHead {
        let reference = |index, resets_log| SnapshotRef {
            last_included: EntryId::new(index, 3),
            content_bytes: 100 + index,
            footer_crc: 0xdead_beef,
            resets_log,
        };
        SegmentHead {
            identity: Identity { cluster_id: 1, node_id: 2 },
            number: 3,
            salt: 4,
            file_bytes: 5 << 12,
            first_batch: 6,
            previous_chain: 7,
            born_batches: 8,
            sums_crc: Some(16),
            block_bytes: 4096,
            state: LogState {
                hard_state: HardState { current_term: 9, voted_for: Some(10) },
                generation: Generation(11),
                last_index: 12,
                last_term: Some(13),
                current: Some(reference(14, true)),
                previous: Some(reference(15, false)),
            },
        }
    }

    #[test]
    fn a_segment_header_round_trips() {
        let full = sample();
        let bare = SegmentHead { state: LogState::default(), sums_crc: None, ..full };
        let old = SegmentHead { block_bytes: 512, ..full };
        for head in [full, bare, old] {
            assert_eq!(SegmentHead::decode(&head.encode()), Ok(head));
        }
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let mut block = sample().encode();
        for bit in 0..HEAD_BYTES * 8 {
            block[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHead::decode(&block), Err(BlockError::Damaged), "bit {bit}");
            block[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
