//! Recognises the rows of a table that hold no data: totals, ruled lines, comments, repeated
//! headers, and a second row of the header.
//!
//! Each of them could also be data, so they are counted with a warning unless the user asks for the
//! data only.

use super::dialect::{NO_DELIMITER, Row};
use crate::engine::count::block::{CsvLayout, HeaderMark};

const TOTALS: &str =
    "this looks like a row of totals, and was counted; --data-only leaves such rows out";
const RULE: &str =
    "this looks like a ruled line or a fence, and was counted; --data-only leaves such rows out";

const COMMENT: &str =
    "this looks like a comment or an end mark, and was counted; --data-only leaves such rows out";

/// The byte with which programs of DOS end a file.
const END_MARK: u8 = 0x1a;

/// The labels of rows of totals, in lower case.
const TOTAL_LABELS: [&str; 24] = [
    "total",
    "totals",
    "subtotal",
    "sub-total",
    "grand total",
    "sum",
    "summe",
    "zwischensumme",
    "gesamt",
    "gesamtergebnis",
    "insgesamt",
    "totale",
    "totaal",
    "totalt",
    "total général",
    "total general",
    "total geral",
    "suma",
    "summa",
    "razem",
    "итого",
    "合计",
    "总计",
    "合計",
];

/// No label of a row of totals is longer, with its quotes and blanks.
const LABEL_BYTES_MAX: usize = 20;

/// In each block, this many lines at the beginning and at the end are searched for totals and ruled
/// lines. Searching all rows would slow the count down.
const FIRST_LINES: usize = 30;
const LAST_LINES: usize = 5;

/// The values that stand for a missing number, in lower case.
const MISSING_VALUES: [&str; 9] = ["na", "n/a", "#n/a", "nan", "null", "none", "-", "?", "unknown"];

/// The warning about `row`, which has no line end, if it holds no data. A repeated header
/// is not recognised here: it shows among the keys of the result, which is cheaper to search.
fn classify(row: &[u8], layout: CsvLayout) -> Option<&'static str> {
    let is_padding = |byte: &u8| *byte == layout.delimiter || b" \"".contains(byte);
    let filled = &row[row.iter().position(|byte| !is_padding(byte))?..];
    if filled[0].is_ascii_digit() {
        return None;
    }

    // A single dash is a missing value.
    let is_ruled = || filled.iter().all(|byte| is_padding(byte) || b"-=:+".contains(byte));
    if filled.starts_with(b"```") || (is_ruled() && filled.windows(3).any(is_stroke)) {
        return Some(RULE);
    }

    let is_comment = row.starts_with(b"# ")
        && layout.delimiter != NO_DELIMITER
        && !row.contains(&layout.delimiter);
    if is_comment || row == [END_MARK] {
        return Some(COMMENT);
    }

    let label_end = filled.iter().take(LABEL_BYTES_MAX + 1).position(|&b| b == layout.delimiter)?;
    let (label, values) = filled.split_at(label_end);
    let label = str::from_utf8(label).ok()?.trim_end_matches([' ', '"', ':']);
    let is_label = if label.is_ascii() {
        TOTAL_LABELS.iter().any(|known| label.eq_ignore_ascii_case(known))
    } else {
        TOTAL_LABELS.contains(&&*label.to_lowercase())
    };
    (is_label && values.iter().any(u8::is_ascii_digit)).then_some(TOTALS)
}

/// Whether `row`, which has no line end, holds no data.
pub(super) fn is_extra(row: &[u8], layout: CsvLayout) -> bool {
    layout.header.is_some_and(|header| header.matches(row)) || classify(row, layout).is_some()
}

fn is_stroke(bytes: &[u8]) -> bool {
    bytes == b"---" || bytes == b"==="
}

/// The offset of a row without data near either end of `text`, and the warning about it.
pub(super) fn find_near_ends(text: &[u8], layout: CsvLayout) -> Option<(usize, &'static str)> {
    let first = memchr::memchr_iter(b'\n', text).take(FIRST_LINES);
    let last = memchr::memrchr_iter(b'\n', text).take(LAST_LINES);
    let check = |end: usize| {
        let start = memchr::memrchr(b'\n', &text[..end]).map_or(0, |at| at + 1);
        Some((start, classify(text[start..end].trim_ascii_end(), layout)?))
    };
    first.chain(last).filter_map(check).min()
}

impl HeaderMark {
    /// The mark of the header `row`.
    pub(super) fn of(row: &[u8]) -> Self {
        let row = row.trim_ascii_end();
        Self { bytes: row.len(), checksum: crc32fast::hash(row) }
    }

    /// Whether `row` is the header. Files that were joined by `cat` bring their byte-order marks.
    fn matches(self, row: &[u8]) -> bool {
        let row = row.strip_prefix(BOM).unwrap_or(row).trim_ascii_end();
        row.len() == self.bytes && crc32fast::hash(row) == self.checksum
    }
}

const BOM: &[u8] = "\u{feff}".as_bytes();

/// Whether `row` has names above columns of numbers, and no numbers itself.
pub(super) fn looks_like_header(row: &Row, rows_below: &[Row]) -> bool {
    let is_name = |cell: &str| !cell.is_empty() && !MISSING_VALUES.contains(&&*cell.to_lowercase());
    !row.cells().any(|cell| is_number(&cell))
        && row.cells().enumerate().any(|(at, cell)| is_name(&cell) && has_numbers(rows_below, at))
}

/// Whether `row`, which follows `header`, belongs to the header: it has units, or it has the names
/// of the columns, and `header` only those of their groups.
pub(super) fn continues_header(header: &Row, row: &Row, rows_below: &[Row]) -> bool {
    let is_unit = |(column, cell): (usize, &str)| {
        cell.is_empty() || cell.starts_with(['(', '[']) || has_numbers(rows_below, column)
    };
    looks_like_header(row, rows_below)
        && (row.filled_cells() > header.filled_cells()
            || row.cells().enumerate().all(|(column, cell)| is_unit((column, &cell))))
}

/// Whether `column` has at least two values in `rows`, and all of them are numbers.
fn has_numbers(rows: &[Row], column: usize) -> bool {
    let cells = rows.iter().filter_map(|row| row.cells().nth(column));
    let mut numbers = 0;
    for cell in cells.filter(|cell| !cell.is_empty()) {
        if !is_number(&cell) {
            return false;
        }
        numbers += 1;
    }
    numbers >= 2
}

/// Whether `cell` is a number, a date or a time, in any country's notation.
fn is_number(cell: &str) -> bool {
    cell.contains(|c: char| c.is_ascii_digit())
        && cell.chars().all(|c| c.is_ascii_digit() || "+-.,:/' ".contains(c))
}
