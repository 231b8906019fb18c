//! Turns the values that were found in a block into the keys that are counted: changes their
//! spelling, joins the cells of a row, and drops empty keys.

use std::borrow::Cow;

use super::block::Block;
use super::reading::Reading;
use crate::engine::spelling::fold;

/// The byte between the cells of a key that has several columns.
pub(super) const CELL_SEPARATOR: u8 = b'\t';

/// Returns the spans of the keys, given the `spans` of the values.
pub(super) fn rewrite_keys<'a>(
    block: &mut Block,
    spans: &'a mut [u32],
    reading: &Reading,
) -> &'a [u32] {
    let columns = block.layout.csv.len().max(1);
    if columns == 1 && !reading.skips_empty && reading.ignored.is_empty() {
        return spans;
    }

    let pairs = spans.as_chunks_mut::<2>().0;
    let mut joined = Vec::new();
    let mut kept = 0;
    for first in (0..pairs.len()).step_by(columns) {
        let text_of = |&[start, end]: &[u32; 2]| &block.bytes[start as usize..end as usize];
        let key = if columns == 1 {
            fold(text_of(&pairs[first]), &reading.ignored)
        } else {
            join(pairs[first..first + columns].iter().map(text_of), reading, &mut joined);
            Cow::Borrowed(&joined[..])
        };
        if reading.skips_empty && key.trim_ascii().is_empty() {
            continue;
        }

        pairs[kept] = match key {
            Cow::Owned(key) => block.add(&key),
            Cow::Borrowed(_) if columns > 1 => block.add(&joined),
            Cow::Borrowed(_) => pairs[first],
        };
        kept += 1;
    }
    &spans[..2 * kept]
}

/// The key of a row that has these `cells` in the counted columns.
pub(super) fn key_of(cells: &[String], reading: &Reading) -> Vec<u8> {
    if let [cell] = cells {
        return fold(cell.as_bytes(), &reading.ignored).into_owned();
    }
    let mut key = Vec::new();
    join(cells.iter().map(String::as_bytes), reading, &mut key);
    key
}

/// Sets `key` to the `cells`, each in the spelling that `reading` asks for. A tab inside a cell is
/// written as `\t`, so that the columns of the result stay in place.
fn join<'a>(cells: impl Iterator<Item = &'a [u8]>, reading: &Reading, key: &mut Vec<u8>) {
    key.clear();
    for cell in cells {
        let cell = fold(cell, &reading.ignored);
        let mut parts = cell.split(|&byte| byte == CELL_SEPARATOR);
        key.extend_from_slice(parts.next().unwrap_or_default());
        for part in parts {
            key.extend_from_slice(b"\\t");
            key.extend_from_slice(part);
        }
        key.push(CELL_SEPARATOR);
    }
    key.pop();
}
