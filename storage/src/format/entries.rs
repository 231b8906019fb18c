//! Encodes a batch with its entries into one buffer, and splits it into entries again.

use super::SECTOR_BYTES;
use super::batch::{BATCH_HEADER_BYTES, BatchHeader, TRAILER_BYTES, extent, trailer, zero_sectors};
use super::block::put_u64;
use crate::{Entry, EntryId};

/// The bytes in front of each entry's data: term (8), length (4), tag (1).
const ENTRY_FRAME_BYTES: usize = 13;

/// How many bytes a batch of `entries` takes in its segment.
pub(crate) fn extent_of(entries: &[Entry]) -> usize {
    extent(entries.iter().map(|entry| ENTRY_FRAME_BYTES + entry.data.len()).sum())
}

/// Encodes a batch of `entries` into `buffer`, and zeroes the rest of the buffer. The fields of
/// `header` that describe the entries are filled in here. Returns the CRC of the header, which the
/// next batch stores as its `previous_chain`.
pub(crate) fn encode_batch(buffer: &mut [u8], header: BatchHeader, entries: &[Entry]) -> u32 {
    let mut at = BATCH_HEADER_BYTES;
    for entry in entries {
        let len = u32::try_from(entry.data.len()).expect("an entry is smaller than 4 GiB");
        let (frame, rest) = buffer[at..].split_at_mut(ENTRY_FRAME_BYTES);
        frame[..8].copy_from_slice(&entry.id.term.to_le_bytes());
        frame[8..12].copy_from_slice(&len.to_le_bytes());
        frame[12] = entry.tag;
        rest[..entry.data.len()].copy_from_slice(&entry.data);
        at += ENTRY_FRAME_BYTES + entry.data.len();
    }

    buffer[at..].fill(0);
    let mut header = BatchHeader {
        first: entries.first().map_or(EntryId::default(), |entry| entry.id),
        last_term: entries.last().map_or(0, |entry| entry.id.term),
        entry_count: u32::try_from(entries.len()).expect("a batch is smaller than 4 GiB"),
        payload_bytes: u32::try_from(at - BATCH_HEADER_BYTES)
            .expect("a batch is smaller than 4 GiB"),
        ..header
    };
    let trailer_at = header.extent() - TRAILER_BYTES;
    put_u64(buffer, trailer_at, trailer(header.salt, header.number));
    header.payload_crc = crc32fast::hash(&buffer[BATCH_HEADER_BYTES..trailer_at]);

    // The first sector will hold the header, so it is not zero.
    header.unchanged_sectors = zero_sectors(&buffer[SECTOR_BYTES..header.extent()]);
    header.encode(buffer)
}

/// A batch without entries, and the new chain value.
pub(crate) fn batch_without_entries(header: BatchHeader) -> ([u8; SECTOR_BYTES], u32) {
    let mut bytes = [0; SECTOR_BYTES];
    let chain = encode_batch(&mut bytes, header, &[]);
    (bytes, chain)
}

/// Encodes a *seal*, the record that closes a segment. `number` is the number of the first batch in
/// the next segment.
pub(crate) fn seal_frame(salt: u64, number: u64, previous_chain: u32) -> [u8; SECTOR_BYTES] {
    let header = BatchHeader { salt, number, previous_chain, is_seal: true, ..Default::default() };
    batch_without_entries(header).0
}

/// One entry of a batch.
pub(crate) struct RawEntry<'a> {
    pub(crate) term: u64,
    pub(crate) tag: u8,
    pub(crate) data: &'a [u8],
}

/// Splits the first entry off `payload`, a batch's encoded entries. Returns `None` if it is
/// incomplete.
pub(crate) fn split_entry<'a>(payload: &mut &'a [u8]) -> Option<RawEntry<'a>> {
    let (frame, rest) = payload.split_first_chunk::<ENTRY_FRAME_BYTES>()?;
    let term = u64::from_le_bytes(*frame.first_chunk().expect("eight of thirteen bytes"));
    let len = u32::from_le_bytes(frame[8..12].try_into().expect("four of thirteen bytes"));
    let (data, rest) = rest.split_at_checked(len as usize)?;
    *payload = rest;
    Some(RawEntry { term, tag: frame[12], data })
}
