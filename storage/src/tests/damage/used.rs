//! Builds recycled segments from old files (see `format::sector_sums`).

use super::reference::{Contents, SECTOR};
use crate::disk::reading::scan::{End, Scan};
use crate::format::{BatchHeader, HEAD_BYTES, SegmentHead, encode_sums};

/// A copy of the directory in which every segment is a recycled one.
pub(super) fn in_used_files(contents: &Contents) -> Contents {
    let mut chain = None;
    let moved = contents.iter().map(|(name, content)| {
        let is_segment = name.starts_with("wal-");
        let content = if is_segment { in_used_file(content, &mut chain) } else { content.clone() };
        (name.clone(), content)
    });
    moved.collect()
}

/// Rewrites one segment as a recycled one. `chain` holds the running checksum of the batches at the
/// end of the previous segment, and is advanced to the end of this one.
fn in_used_file(content: &[u8], chain: &mut Option<u32>) -> Vec<u8> {
    let head = SegmentHead::decode(&content[..HEAD_BYTES]).unwrap();
    let file_bytes = content.len() + HEAD_BYTES;

    // Each old sector repeats one byte. Some sectors are zeros, and some equal the bytes that will
    // be written over them.
    let mut bytes: Vec<u8> = (0..file_bytes).map(|at| (at / SECTOR % 4) as u8).collect();
    let (sums, crc) = encode_sums(&bytes);
    let mut previous_chain = chain.unwrap_or(head.previous_chain);
    let new =
        SegmentHead { file_bytes: file_bytes as u64, sums_crc: Some(crc), previous_chain, ..head };
    let mut at = new.batches_at() as usize;
    let mut scan = Scan::new(&head);
    loop {
        let rest = &content[scan.at()..];
        let (header, batch) = match scan.batch(rest) {
            Some(found) => found,
            None if scan.classify_end(rest) == Ok(End::Seal) => {
                (BatchHeader::decode(rest).unwrap().0, &rest[..SECTOR])
            }
            None => break,
        };
        let place = &mut bytes[at..at + batch.len()];
        let sectors = batch.chunks(SECTOR).zip(place.chunks(SECTOR)).skip(1);
        let unchanged_sectors = sectors.filter(|(new, old)| new == old).count() as u32;
        place.copy_from_slice(batch);
        let header = BatchHeader { previous_chain, unchanged_sectors, ..header };
        let next_chain = header.encode(place);
        at += batch.len();
        if header.is_seal {
            break;
        }
        previous_chain = next_chain;
    }

    bytes[..HEAD_BYTES].copy_from_slice(&new.encode());
    bytes[HEAD_BYTES..][..sums.len()].copy_from_slice(&sums);
    *chain = Some(previous_chain);
    bytes
}
