//! Writes a section in the format of feature levels 1 and 2: all records, then one index, without filters or a
//! directory.

use std::io::{self, Write};

use super::layout::TRAILER_NUMBERS;
use super::record::{encode_up_to_value, write_record};
use crate::key::Record;
use crate::tree::index::{ENTRY_BYTES, IndexBuilder};

/// An index that does not fit in memory is written in pieces of this size.
const INDEX_PIECE_BYTES: usize = 4 << 10;

/// Writes the sorted `records`, their index and the trailer. The caller has already written the header, which has
/// `head_len` bytes.
///
/// The index is up to 1/64 of the size of the records, so it may not fit in memory. About `index_bytes_max` bytes of it
/// are built in memory while the records are written. The rest is built in a second pass over the remaining records.
pub fn write<'a>(
    out: &mut dyn Write,
    head_len: usize,
    cleared_spaces: u64,
    mut records: impl Iterator<Item = Record<'a>> + Clone,
    index_bytes_max: usize,
) -> io::Result<()> {
    let mut index = IndexBuilder::default();
    let mut prefix = Vec::new();
    let mut section_len = head_len;
    while index.bytes().len() < index_bytes_max
        && let Some(record) = records.next()
    {
        let record_len = write_record(out, record, &mut prefix)?;
        index.push(record.key.position, record_len);
        section_len += record_len;
    }

    let unindexed = (index.bytes().len() >= index_bytes_max).then_some(records);
    for record in unindexed.clone().into_iter().flatten() {
        section_len += write_record(out, record, &mut prefix)?;
    }

    let mut index_len = 0;
    let mut write_entries = |index: &mut IndexBuilder| {
        index_len += index.bytes().len();
        out.write_all(&index.take_bytes())
    };
    for record in unindexed.into_iter().flatten() {
        if index.bytes().len() >= INDEX_PIECE_BYTES {
            write_entries(&mut index)?;
        }
        let value = encode_up_to_value(record, &mut prefix);
        index.push(record.key.position, prefix.len() + value.len());
    }
    write_entries(&mut index)?;

    let index_entries = index_len / ENTRY_BYTES;
    section_len += index_len + size_of::<u64>() * TRAILER_NUMBERS;
    let trailer = [index_entries as u64, head_len as u64, section_len as u64, cleared_spaces];
    out.write_all(trailer.map(u64::to_le_bytes).as_flattened())
}
