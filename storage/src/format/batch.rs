//! The layout of a batch, the log's unit of atomic writes: header, entries, padding and trailer.
//!
//! A batch begins and ends at a sector boundary, so a durable sector is never written again. Its
//! header has a separate CRC and identifies the batch's entries, so an error message can name them
//! even if the body is corrupt.
//!
//! Checksums alone would accept a valid batch in the wrong place, for example after a misdirected
//! write. Three header fields tie a batch to its position:
//!
//! - The *salt* is a random number that identifies the segment file.
//! - The *batch number* is consecutive across all segments.
//! - The *chain value* is the CRC of the previous batch's header, which in turn covers the CRC of
//!   that batch's payload and its own chain value.
//!
//! The header also counts the sectors that the write leaves unchanged, and a fixed trailer ends the
//! batch. `disk::reading::scan` explains how recovery uses these two to distinguish a torn write
//! from corruption.

use std::fmt;

use super::SECTOR_BYTES;
use super::block::{get_u32, get_u64, put_u32, put_u64};
use super::is_zero;
use super::state::{Generation, SnapshotRef};
use crate::{EntryId, HardState};

/// The length of a batch's header.
pub(crate) const BATCH_HEADER_BYTES: usize = 144;
/// The length of the trailer: the last bytes of the last sector.
pub(super) const TRAILER_BYTES: usize = 8;
/// The value of the last byte of a batch header, and of the last byte of a whole batch. A zero in
/// its place means that the write was torn. The value has four bits set, so that one or two flipped
/// bits cannot turn it into zero.
const END: u8 = 0xa5;
const HEADER_END_AT: usize = BATCH_HEADER_BYTES - 1;

const MAGIC: u32 = u32::from_le_bytes(*b"OBAT");

const HAS_HARD_STATE: u32 = 1;
const HAS_VOTE: u32 = 2;
const HAS_TRUNCATE: u32 = 4;
const HAS_MARK: u32 = 8;
const REPLACES_DAMAGED: u32 = 16;
const SEAL: u32 = 32;
const KNOWN_FLAGS: u32 = 63;

/// A snapshot mark: the record in a batch that makes a snapshot the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotMark {
    pub(crate) snapshot: SnapshotRef,
    /// Whether the replaced snapshot is corrupt. If so, it is not kept as the previous snapshot.
    pub(crate) replaces_damaged: bool,
}

/// What a batch changes, apart from appending entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    pub(crate) hard_state: Option<(Generation, HardState)>,
    pub(crate) truncate_from: Option<u64>,
    pub(crate) mark: Option<SnapshotMark>,
}

/// A batch's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub(crate) salt: u64,
    pub(crate) number: u64,
    pub(crate) first: EntryId,
    pub(crate) last_term: u64,
    pub(crate) entry_count: u32,
    pub(crate) payload_bytes: u32,
    pub(crate) payload_crc: u32,
    /// The chain value before this batch: the header CRC of the batch before it.
    pub(crate) previous_chain: u32,
    /// The number of this batch's sectors that writing it leaves unchanged. Normally these are the
    /// all-zero sectors, because a segment is filled with zeros in advance. In a file that Oarlock
    /// 0.1 reused without zeroing it, they are the sectors that equal the old content.
    ///
    /// If recovery finds more unchanged sectors than this, some sectors were never written, and the
    /// write was torn.
    pub(crate) unchanged_sectors: u32,
    pub(crate) changes: Changes,
    /// Whether this is a seal and not a batch. A seal ends its segment, and says that the next
    /// segment exists and begins with batch `number`.
    pub(crate) is_seal: bool,
}

impl fmt::Display for BatchHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch {}", self.number)?;
        if self.entry_count > 0 {
            let last_index = self.first.index.saturating_add(u64::from(self.entry_count) - 1);
            write!(f, " (entries {} to {})", self.first, EntryId::new(last_index, self.last_term))?;
        }
        if self.changes.hard_state.is_some() {
            f.write_str(" (hard state)")?;
        }
        Ok(())
    }
}

impl BatchHeader {
    /// Whether the batch changes the hard state and nothing else.
    pub(crate) fn is_hard_state_alone(&self) -> bool {
        let changes = self.changes;
        changes.hard_state.is_some()
            && changes.truncate_from.is_none()
            && changes.mark.is_none()
            && self.entry_count == 0
    }

    fn flags(&self) -> u32 {
        let Changes { hard_state, truncate_from, mark } = self.changes;
        let mut flags = 0;
        let mut set = |flag: u32, when: bool| flags |= if when { flag } else { 0 };
        set(HAS_HARD_STATE, hard_state.is_some());
        set(HAS_VOTE, hard_state.is_some_and(|(_, state)| state.voted_for.is_some()));
        set(HAS_TRUNCATE, truncate_from.is_some());
        set(HAS_MARK, mark.is_some());
        set(REPLACES_DAMAGED, mark.is_some_and(|mark| mark.replaces_damaged));
        set(SEAL, self.is_seal);
        flags
    }

    /// Writes the header into the first bytes of `block`; returns its CRC, the new chain value.
    pub(crate) fn encode(&self, block: &mut [u8]) -> u32 {
        let block = &mut block[..BATCH_HEADER_BYTES];
        block.fill(0);
        put_u32(block, 0, MAGIC);
        put_u64(block, 8, self.salt);
        put_u64(block, 16, self.number);
        put_u64(block, 24, self.first.index);
        put_u64(block, 32, self.first.term);
        put_u64(block, 40, self.last_term);
        put_u32(block, 48, self.entry_count);
        put_u32(block, 52, self.payload_bytes);
        put_u32(block, 56, self.payload_crc);
        put_u32(block, 60, self.previous_chain);
        put_u32(block, 64, self.unchanged_sectors);
        put_u32(block, 68, self.flags());
        if let Some((generation, state)) = self.changes.hard_state {
            put_u64(block, 72, generation.0);
            put_u64(block, 80, state.current_term);
            put_u64(block, 88, state.voted_for.unwrap_or(0));
        }

        put_u64(block, 96, self.changes.truncate_from.unwrap_or(0));
        if let Some(mark) = self.changes.mark {
            mark.snapshot.encode(block, 104);
        }

        block[HEADER_END_AT] = END;
        let crc = crc32fast::hash(&block[8..]);
        put_u32(block, 4, crc);
        crc
    }

    /// Decodes the header at the beginning of `block`. Also returns the header's CRC, which is the
    /// chain value for the next batch. Returns `None` if there is no header, or it is corrupt.
    pub(crate) fn decode(block: &[u8]) -> Option<(Self, u32)> {
        let block = block.get(..BATCH_HEADER_BYTES)?;
        if get_u32(block, 0) != MAGIC {
            return None;
        }

        let crc = get_u32(block, 4);
        let flags = get_u32(block, 68);
        if crc != crc32fast::hash(&block[8..]) || flags & !KNOWN_FLAGS != 0 {
            return None;
        }

        let when = |flag: u32| flags & flag != 0;
        let hard_state = || HardState {
            current_term: get_u64(block, 80),
            voted_for: when(HAS_VOTE).then(|| get_u64(block, 88)),
        };
        let header = Self {
            salt: get_u64(block, 8),
            number: get_u64(block, 16),
            first: EntryId::new(get_u64(block, 24), get_u64(block, 32)),
            last_term: get_u64(block, 40),
            entry_count: get_u32(block, 48),
            payload_bytes: get_u32(block, 52),
            payload_crc: get_u32(block, 56),
            previous_chain: get_u32(block, 60),
            unchanged_sectors: get_u32(block, 64),
            changes: Changes {
                hard_state: when(HAS_HARD_STATE)
                    .then(|| (Generation(get_u64(block, 72)), hard_state())),
                truncate_from: when(HAS_TRUNCATE).then(|| get_u64(block, 96)),
                mark: when(HAS_MARK).then(|| SnapshotMark {
                    snapshot: SnapshotRef::decode(block, 104),
                    replaces_damaged: when(REPLACES_DAMAGED),
                }),
            },
            is_seal: when(SEAL),
        };
        Some((header, crc))
    }

    /// How many bytes the batch takes in its segment.
    pub(crate) fn extent(&self) -> usize {
        extent(self.payload_bytes as usize)
    }

    /// Whether the trailer and the payload's CRC are correct. `batch` must begin with this header,
    /// and be [`extent`](Self::extent) bytes long.
    pub(crate) fn is_body_valid(&self, batch: &[u8]) -> bool {
        let trailer_at = batch.len() - TRAILER_BYTES;
        get_u64(batch, trailer_at) == trailer(self.salt, self.number)
            && crc32fast::hash(&batch[BATCH_HEADER_BYTES..trailer_at]) == self.payload_crc
    }
}

/// How many bytes a batch with `payload_bytes` of entries takes: whole sectors.
pub(crate) fn extent(payload_bytes: usize) -> usize {
    (BATCH_HEADER_BYTES + payload_bytes + TRAILER_BYTES).next_multiple_of(SECTOR_BYTES)
}

/// How many of the sectors of `bytes` are all zero.
pub(super) fn zero_sectors(bytes: &[u8]) -> u32 {
    bytes.chunks(SECTOR_BYTES).filter(|sector| is_zero(sector)).count() as u32
}

/// The trailer of a batch. Its last byte is [`END`], so that a torn end is always visible.
pub(super) fn trailer(salt: u64, number: u64) -> u64 {
    (salt ^ number) & (u64::MAX >> 8) | u64::from(END) << 56
}

/// Whether `batch`, which has a valid header and an invalid body, has sectors that were never
/// written.
pub(crate) fn has_unwritten_sectors(header: &BatchHeader, batch: &[u8]) -> bool {
    zero_sectors(batch) > header.unchanged_sectors
}

/// Whether the trailer of `batch` is a prefix of the expected trailer followed by zeros, which
/// means that the write ended early.
pub(crate) fn is_trailer_cut_short(header: &BatchHeader, batch: &[u8]) -> bool {
    let found = &batch[batch.len() - TRAILER_BYTES..];
    let written = found.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let whole = trailer(header.salt, header.number).to_le_bytes();
    written < TRAILER_BYTES && found[..written] == whole[..written]
}

/// Whether `sector` holds the start of the expected header followed by zeros: a write that was torn
/// inside the header.
pub(crate) fn is_header_cut_short(sector: &[u8], salt: u64, number: u64) -> bool {
    let written = sector.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    if written > HEADER_END_AT {
        return false;
    }
    let mut expected = [0; 24];
    put_u32(&mut expected, 0, MAGIC);
    put_u64(&mut expected, 8, salt);
    put_u64(&mut expected, 16, number);
    // The CRC at offset 4 cannot be predicted, so it is skipped.
    [0..4, 8..24].into_iter().flatten().all(|at| at >= written || sector[at] == expected[at])
}

/// Re-encodes a valid batch in place with a different salt and chain value, so that it can be
/// copied to a new zero-filled segment. Returns the chain value after the batch.
pub(crate) fn reencode_batch(batch: &mut [u8], salt: u64, previous_chain: u32) -> u32 {
    let (header, _) = BatchHeader::decode(batch).expect("only verified batches are moved");
    let trailer_at = batch.len() - TRAILER_BYTES;
    put_u64(batch, trailer_at, trailer(salt, header.number));
    // Count the unchanged sectors again. If the batch comes from a reused file of Oarlock 0.1, its
    // count refers to that file's old content and not to zeros.
    let unchanged_sectors = zero_sectors(batch);
    BatchHeader { salt, previous_chain, unchanged_sectors, ..header }.encode(batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Entry;
    use crate::format::{encode_batch, extent_of, seal_frame, split_entry};

    fn sample() -> BatchHeader {
        let snapshot = SnapshotRef {
            last_included: EntryId::new(1, 2),
            content_bytes: 3,
            footer_crc: 4,
            resets_log: true,
        };
        BatchHeader {
            salt: 5,
            number: 6,
            previous_chain: 11,
            changes: Changes {
                hard_state: Some((
                    Generation(12),
                    HardState { current_term: 13, voted_for: Some(14) },
                )),
                truncate_from: Some(15),
                mark: Some(SnapshotMark { snapshot, replaces_damaged: true }),
            },
            ..BatchHeader::default()
        }
    }

    fn stamped(header: BatchHeader, data: &[u8]) -> (Vec<u8>, u32) {
        let entries = [Entry { id: EntryId::new(7, 8), tag: 1, data: data.into() }];
        // The buffer's earlier content must not matter.
        let mut room = vec![1; extent_of(&entries)];
        let chain = encode_batch(&mut room, header, &entries);
        (room, chain)
    }

    #[test]
    fn entries_round_trip() {
        let entry = |at: usize, len: &usize| Entry {
            id: EntryId::new(7 + at as u64, 8),
            tag: at as u8,
            data: vec![at as u8; *len].into(),
        };
        let lens = [3, 1024, 0, 4096, 1023, 2000, 5];
        let entries: Vec<Entry> = lens.iter().enumerate().map(|(at, len)| entry(at, len)).collect();
        let mut room = vec![1; extent_of(&entries) + 512];
        encode_batch(&mut room, sample(), &entries);
        let (header, _) = BatchHeader::decode(&room).unwrap();
        let (batch, behind) = room.split_at(header.extent());
        assert!(header.is_body_valid(batch) && is_zero(behind));
        assert_eq!((header.entry_count, header.first, header.last_term), (7, entries[0].id, 8));
        let mut payload = &batch[BATCH_HEADER_BYTES..][..header.payload_bytes as usize];
        for entry in &entries {
            let found = split_entry(&mut payload).unwrap();
            assert_eq!((found.term, found.tag, found.data), (8, entry.tag, &*entry.data));
        }
        assert!(payload.is_empty() && split_entry(&mut payload).is_none());
    }

    #[test]
    fn a_batch_round_trips() {
        for (data_bytes, sectors) in [(0, 1), (347, 1), (348, 2), (347 + 512 * 4, 5)] {
            let (batch, chain) = stamped(sample(), &vec![0; data_bytes]);
            assert_eq!(batch.len(), sectors * SECTOR_BYTES);
            let (header, found_chain) = BatchHeader::decode(&batch).unwrap();
            assert_eq!(chain, found_chain);
            assert!(header.is_body_valid(&batch));
            assert_eq!(header.unchanged_sectors as usize, sectors.saturating_sub(2));
            assert_eq!(header.changes, sample().changes);
            assert_eq!(header.extent(), batch.len());
        }
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let (mut batch, _) = stamped(sample(), &[9; 900]);
        let good = |batch: &[u8]| {
            BatchHeader::decode(batch).is_some_and(|(header, _)| header.is_body_valid(batch))
        };
        assert!(good(&batch));
        for bit in 0..batch.len() * 8 {
            batch[bit / 8] ^= 1 << (bit % 8);
            assert!(!good(&batch), "bit {bit}");
            batch[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn a_reencoded_batch_is_valid_with_its_new_salt_and_chain() {
        let (mut batch, chain) = stamped(sample(), &[9; 900]);
        let moved_chain = reencode_batch(&mut batch, 77, 78);
        let (header, _) = BatchHeader::decode(&batch).unwrap();
        assert!(header.is_body_valid(&batch));
        assert_eq!((header.salt, header.previous_chain), (77, 78));
        assert_ne!(chain, moved_chain);
    }

    #[test]
    fn a_seal_is_one_sector() {
        let frame = seal_frame(1, 2, 3);
        assert_eq!(frame.len(), SECTOR_BYTES);
        assert!(BatchHeader::decode(&frame).unwrap().0.is_seal);
    }
}
