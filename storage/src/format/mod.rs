//! The byte layout of every file. This module does no I/O.
//!
//! Fields are little-endian and at fixed offsets, so that the format does not depend on a
//! serialization library. `docs/internals/wal-format.md` and `docs/internals/snapshot-format.md`
//! list the offsets.
//!
//! Every release must be able to open the directories of earlier releases, and the tests check this
//! with the reference directories in `storage/testdata`. A layout change that older releases must
//! not misread gets a new major version (see `block`).

mod batch;
mod block;
mod directory;
mod entries;
mod sector_sums;
mod segment;
mod snapshot;
mod state;

pub(crate) use batch::{
    BATCH_HEADER_BYTES, BatchHeader, Changes, SnapshotMark, has_unwritten_sectors,
    is_header_cut_short, is_trailer_cut_short, reencode_batch,
};
pub(crate) use block::BlockError;
pub use directory::Identity;
pub(crate) use directory::{IDENTITY_BYTES, SLOT_BYTES, SLOT_STRIDE, VoteSlot};
pub(crate) use entries::{
    RawEntry, batch_without_entries, encode_batch, extent_of, seal_frame, split_entry,
};
#[cfg(test)]
pub(crate) use sector_sums::tests::encode as encode_sums;
pub(crate) use sector_sums::{SectorSums, sums_bytes};
pub(crate) use segment::SegmentHead;
pub(crate) use snapshot::{
    EarlierFiles, FOOTER_BYTES, LISTED_FILES_MAX, SnapshotFileRef, SnapshotFooter, SnapshotHead,
};
pub(crate) use state::{Generation, LogState, SnapshotRef};

/// The logical sector. A disk writes it completely or not at all, but a power cut can also destroy
/// the other sectors of the same block ([`crate::fs::Fs::block_bytes`]).
pub(crate) const SECTOR_BYTES: usize = 512;
/// The size of the header of a segment or snapshot file: one page.
pub(crate) const HEAD_BYTES: usize = 4096;
/// The size of a chunk: the piece of a snapshot's content that one CRC covers.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// Whether `bytes` are zeros only.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    // Slice comparison calls `memcmp`, which is vectorized at any optimization level of this crate.
    static ZEROS: [u8; 4096] = [0; _];
    bytes.chunks(ZEROS.len()).all(|chunk| chunk == &ZEROS[..chunk.len()])
}

/// Decodes blocks with a valid checksum and arbitrary fields, as a bug could write them. A reader
/// must accept or refuse each, and never panic.
#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A block of `len` bytes with these fields, sealed.
    fn block(len: usize, magic: [u8; 8], fields: &[u8]) -> Vec<u8> {
        let mut block = vec![0; len];
        let fields_at = block::FIELDS_AT;
        let taken = fields.len().min(len - fields_at);
        block[fields_at..fields_at + taken].copy_from_slice(&fields[..taken]);
        block::finalize(&mut block, magic);
        block
    }

    fn fields() -> impl Strategy<Value = Vec<u8>> {
        let number = prop_oneof![Just(0), Just(u64::MAX), 0..100u64, any::<u64>()];
        proptest::collection::vec(number, 0..40)
            .prop_map(|numbers| numbers.into_iter().flat_map(u64::to_le_bytes).collect())
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_block_fields_never_panics(fields in fields()) {
            _ = SegmentHead::decode(&block(HEAD_BYTES, *b"OARLKSEG", &fields));
            _ = Identity::decode(&block(IDENTITY_BYTES, *b"OARLKIDN", &fields));
            _ = VoteSlot::decode(&block(SLOT_BYTES, *b"OARLKVOT", &fields));
            _ = SnapshotHead::decode(&block(HEAD_BYTES, *b"OARLKSNP", &fields));
            if let Ok((footer, _)) = SnapshotFooter::decode(&block(FOOTER_BYTES, *b"OARLKSNE", &fields)) {
                // The lengths in the footer are added up before anything is read.
                let table = footer.table_at();
                let file = footer.file_bytes();
                prop_assert!(file.is_none() || table.is_some() && table < file, "{:?}", footer);
            }
        }

        #[test]
        fn decoding_an_arbitrary_batch_header_never_panics(
            fields in fields(),
            len in BATCH_HEADER_BYTES..4 * SECTOR_BYTES,
        ) {
            let mut batch = vec![0; len];
            let taken = fields.len().min(BATCH_HEADER_BYTES - 8);
            batch[8..8 + taken].copy_from_slice(&fields[..taken]);
            batch[..4].copy_from_slice(b"OBAT");
            let crc = crc32fast::hash(&batch[8..BATCH_HEADER_BYTES]);
            batch[4..8].copy_from_slice(&crc.to_le_bytes());
            if let Some((header, _)) = BatchHeader::decode(&batch) {
                prop_assert!(header.extent() >= BATCH_HEADER_BYTES, "{:?}", header);
                if header.extent() <= batch.len() {
                    let extent = header.extent();
                    header.is_body_valid(&batch[..extent]);
                    has_unwritten_sectors(&header, &batch[..extent]);
                    is_trailer_cut_short(&header, &batch[..extent]);
                }
            }
        }
    }
}
