//! Recognises the rows of a table that hold no data: totals, ruled lines, comments, repeated
//! headers, and a second row of the header.
//!
//! Any of these could also be data. So they are counted, with a warning, unless the user gives
//! `--data-only`.

use super::dialect::{NO_DELIMITER, Row};
use crate::engine::count::block::{CsvLayout, HeaderMark, NamesMark};

const TOTALS: &str =
    "this looks like a row of totals, and was counted; --data-only leaves such rows out";
const RULE: &str =
    "this looks like a ruled line or a fence, and was counted; --data-only leaves such rows out";

const COMMENT: &str =
    "this looks like a comment or an end mark, and was counted; --data-only leaves such rows out";

const DOUBTFUL_TOTALS: &str = "this row was left out as a row of totals, but could be data; without \
                               --data-only such rows are counted";

/// The end-of-file marker of DOS programs.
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

/// Spreadsheets label the subtotal of a group with the group's name and one of these endings.
const SUBTOTAL_ENDINGS: [&str; 2] = [" Total", " Ergebnis"];

/// Only the first `FIRST_LINES` and the last `LAST_LINES` lines of each block are searched for totals and ruled lines.
/// Searching all rows would slow the count down.
const FIRST_LINES: usize = 30;
const LAST_LINES: usize = 5;

/// The values that stand for a missing number, in lower case.
const MISSING_VALUES: [&str; 9] = ["na", "n/a", "#n/a", "nan", "null", "none", "-", "?", "unknown"];

/// Returns a warning if `row` looks like a total, a ruled line or a comment instead of data. `row` must not include its
/// line end.
///
/// Repeated headers are not detected here. A repeated header makes the column's name appear as a key, and it is cheaper
/// to look for that key in the result.
fn classify(row: &[u8], layout: CsvLayout) -> Option<&'static str> {
    let is_padding = |byte: &u8| *byte == layout.syntax.delimiter || b" \"".contains(byte);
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
        && layout.syntax.delimiter != NO_DELIMITER
        && !row.contains(&layout.syntax.delimiter);
    if is_comment || row == [END_MARK] || is_row_count(row) {
        return Some(COMMENT);
    }

    let (label, values) = split_label(row, layout)?;
    let is_subtotal = SUBTOTAL_ENDINGS.iter().any(|ending| label.ends_with(ending));
    let is_label = is_total_label(label) || (is_subtotal && !has_text(values, layout));
    (is_label && values.iter().any(u8::is_ascii_digit)).then_some(TOTALS)
}

/// The first filled cell of `row`, and the cells after it.
fn split_label(row: &[u8], layout: CsvLayout) -> Option<(&str, &[u8])> {
    let start =
        row.iter().position(|byte| *byte != layout.syntax.delimiter && !b" \"".contains(byte))?;
    let filled = &row[start..];
    let (label, values) = filled.split_at(memchr::memchr(layout.syntax.delimiter, filled)?);
    Some((str::from_utf8(label).ok()?.trim_end_matches([' ', '"', ':']), values))
}

fn is_total_label(label: &str) -> bool {
    if label.is_ascii() {
        TOTAL_LABELS.iter().any(|known| label.eq_ignore_ascii_case(known))
    } else {
        TOTAL_LABELS.contains(&&*label.to_lowercase())
    }
}

/// Whether one of `cells` has letters and no digit.
fn has_text(cells: &[u8], layout: CsvLayout) -> bool {
    cells.split(|&byte| byte == layout.syntax.delimiter).any(|cell| {
        !cell.iter().any(u8::is_ascii_digit)
            && String::from_utf8_lossy(cell).contains(char::is_alphabetic)
    })
}

/// Whether `row` is the line with which a database's client ends a result, such as `(2 rows)`.
fn is_row_count(row: &[u8]) -> bool {
    let Some(rest) = row.strip_prefix(b"(") else { return false };
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let words = &rest[digits..];
    digits > 0 && matches!(words, b" row)" | b" rows)" | b" row affected)" | b" rows affected)")
}

/// Returns a warning if `--data-only` skips `row` as a row of totals, although it could well be data. An example is the
/// row of a company named Total.
pub(super) fn warning_for(row: &[u8], layout: CsvLayout) -> Option<&'static str> {
    let is_header = layout.header.is_some_and(|header| header.matches(row));
    if is_header || classify(row, layout) != Some(TOTALS) {
        return None;
    }
    let (label, values) = split_label(row, layout)?;
    (!is_total_label(label) || has_text(values, layout)).then_some(DOUBTFUL_TOTALS)
}

/// Whether `row`, which has no line end, holds no data.
pub(super) fn is_extra(row: &[u8], layout: CsvLayout) -> bool {
    layout.header.is_some_and(|header| header.matches(row)) || classify(row, layout).is_some()
}

fn is_stroke(bytes: &[u8]) -> bool {
    bytes == b"---" || bytes == b"==="
}

/// Searches the first and last lines of `text` for a row that does not look like data. Returns the offset of the first
/// one, and a warning about it.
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
    pub(super) fn new(row: &[u8], names: NamesMark) -> Self {
        let row = row.trim_ascii_end();
        Self { bytes: row.len(), checksum: crc32fast::hash(row), names }
    }

    /// Whether `row` is the header. It may begin with a byte-order mark, if files were concatenated
    /// with `cat`.
    fn matches(self, row: &[u8]) -> bool {
        let row = row.trim_prefix(BOM).trim_ascii_end();
        row.len() == self.bytes && crc32fast::hash(row) == self.checksum
    }
}

pub(super) const BOM: &[u8] = "\u{feff}".as_bytes();

/// Whether `row` looks like a header: it contains no numbers, and has a name above at least one column that is numeric
/// in `rows_below`.
pub(super) fn looks_like_header(row: &Row, rows_below: &[Row]) -> bool {
    let is_name = |cell: &str| !cell.is_empty() && !MISSING_VALUES.contains(&&*cell.to_lowercase());
    !row.cells().any(|cell| is_number(&cell))
        && row.cells().enumerate().any(|(at, cell)| is_name(&cell) && has_numbers(rows_below, at))
}

/// Whether `row`, which directly follows `header`, is a second header row. There are two cases: `row` gives the
/// columns' units, or `header` only names groups of columns and `row` has the actual column names.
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
pub(super) fn is_number(cell: &str) -> bool {
    cell.contains(|c: char| c.is_ascii_digit())
        && cell.chars().all(|c| c.is_ascii_digit() || "+-.,:/' ".contains(c))
}
