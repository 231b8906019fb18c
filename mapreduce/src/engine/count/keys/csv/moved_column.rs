//! Detects a second header further down in a file, in which the counted column is at a different position.
//!
//! This happens when CSV files with different column orders are concatenated with `cat`. The count keeps using the
//! position from the first header, so below the second header it counts the wrong column. The user is warned about
//! that.

use super::dialect::Row;
use super::extra_rows::{BOM, is_number};
use super::split::each_field;
use crate::engine::count::block::{CsvLayout, NamesMark};

const MOVED_COLUMN: &str = "this looks like a header that has the column in another place, so \
                            another column was counted below it; give each table as its own file";

/// The maximum number of lines per block that are examined because they contain the column's name. A short name such as
/// `n` occurs in most lines, and examining all of them would slow the count down. The limit does not apply with
/// `--data-only`.
const EXAMINED_LINES_MAX: usize = 32;

impl NamesMark {
    /// The mark of `header`, whose `column` is counted.
    pub(super) fn new(header: &Row, column: usize) -> Self {
        let mut mark = Self::default();
        for (at, name) in header.cells().enumerate() {
            mark.filter |= filter_bits(&name);
            if at == column {
                mark.prefix_bytes = name.len().min(mark.prefix.len());
                let prefix = &name.as_bytes()[..mark.prefix_bytes];
                mark.prefix[..prefix.len()].copy_from_slice(prefix);
                mark.checksum = crc32fast::hash(name.as_bytes());
            }
        }
        mark
    }

    /// Whether `row` is a header in which the counted column is no longer at index `column`. The row must have that
    /// column's name in another cell, and at least one other name from the original header. It must not contain
    /// numbers, except those that are names in the original header.
    fn is_moved_in(self, row: &Row, column: usize) -> bool {
        let is_counted = |cell: &str| crc32fast::hash(cell.as_bytes()) == self.checksum;
        let is_known =
            |cell: &str| !cell.is_empty() && self.filter & filter_bits(cell) == filter_bits(cell);

        row.cells().any(|cell| is_counted(&cell))
            && !row.cells().nth(column).is_some_and(|cell| is_counted(&cell))
            && row.cells().any(|cell| is_known(&cell) && !is_counted(&cell))
            && row.cells().all(|cell| is_known(&cell) || !is_number(&cell))
    }
}

/// The bits that stand for `name` in the filter: one for each byte of its checksum.
fn filter_bits(name: &str) -> u128 {
    let bytes = crc32fast::hash(name.as_bytes()).to_le_bytes();
    bytes.iter().fold(0, |bits, &byte| bits | 1 << (u32::from(byte) % u128::BITS))
}

/// The offset of the first such header in `text`, and the warning about it.
pub(super) fn find(text: &[u8], layout: CsvLayout) -> Option<(usize, &'static str)> {
    let names = layout.header?.names;
    if names.prefix_bytes == 0 || layout.width < 2 {
        return None;
    }

    let finder = memchr::memmem::Finder::new(&names.prefix[..names.prefix_bytes]);
    let lines_max = if layout.is_data_only { usize::MAX } else { EXAMINED_LINES_MAX };
    let mut end = 0;
    for _ in 0..lines_max {
        let found = end + finder.find(&text[end..])?;
        let start = memchr::memrchr(b'\n', &text[..found]).map_or(0, |at| at + 1);
        end = found + memchr::memchr(b'\n', &text[found..])? + 1;

        let line = &text[start..end];
        let line = line.trim_prefix(BOM);
        let mut row = Row { fields: Vec::new(), start, end };
        each_field(line, layout.syntax, |start, end, _| {
            row.fields.push(&line[start..end]);
            true
        });
        if names.is_moved_in(&row, layout.column) {
            return Some((start, MOVED_COLUMN));
        }
    }
    None
}
