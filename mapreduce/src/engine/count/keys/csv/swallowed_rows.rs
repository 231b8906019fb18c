//! Detects a quoted field that has probably swallowed several rows of the table by accident.
//!
//! Many programs write tables without escaping quotes. A cell such as `"Heroes` is then read as the start of a quoted
//! field. That field extends to the next quote, for example in a cell `12"` several rows later. The rows in between
//! become part of one value, and are not counted.

use super::dialect::NO_DELIMITER;
use super::split::{FieldEnds, each_field, has_text_after_quote};
use crate::engine::count::block::CsvLayout;
use crate::engine::simd;

const TEXT_AFTER_QUOTE: &str = "a quoted field begins here, spans lines and has text after its \
                                closing quote; if a quote is missing, the rows inside it were not \
                                counted; --no-quotes treats quotes as ordinary text";
const LINES_LIKE_ROWS: &str = "a quoted field begins here whose lines look like rows, and were not \
                               counted as rows; --no-quotes treats quotes as ordinary text, \
                               and --quotes confirms that they enclose one value";

/// Returns the offset of the first quoted field in `text` that seems to contain rows, and a warning about it. If the
/// user has confirmed with `--quotes` that quotes enclose values, a field is reported only if it has text after its
/// closing quote.
pub(super) fn find(
    text: &[u8],
    layout: CsvLayout,
    has_stray_quote: bool,
    are_quotes_confirmed: bool,
) -> Option<(usize, &'static str)> {
    let mut found = None;
    let mut column = 0;
    // The first field of the current row that spans lines: its offset, its text and its column.
    let mut spanning = None;
    let mut on_field = |start: usize, end: usize, ends_row: bool| {
        if found.is_none()
            && let [b'"', inner @ ..] = text[start..end].trim_ascii()
            && memchr::memchr(b'\n', inner).is_some()
        {
            found = has_text_after_quote(inner).then_some((start, TEXT_AFTER_QUOTE));
            spanning.get_or_insert((start, inner, column));
        }

        column += 1;
        if ends_row {
            let fields = std::mem::take(&mut column);
            if let Some((start, inner, column)) = spanning.take()
                && !are_quotes_confirmed
                && looks_like_rows(inner, column, fields, layout)
            {
                found.get_or_insert((start, LINES_LIKE_ROWS));
            }
        }
    };

    if has_stray_quote {
        each_field(text, layout.syntax, |start, end, ends_row| {
            on_field(start, end, ends_row);
            true
        });
    } else {
        simd::scan(text, &mut FieldEnds::new(layout.syntax, on_field));
    }
    found
}

/// Whether the lines inside the multi-line quoted `field` look like rows of the table. The field has the index
/// `column`, in a row that has `fields` fields in total.
fn looks_like_rows(field: &[u8], column: usize, fields: usize, layout: CsvLayout) -> bool {
    let delimiter = layout.syntax.delimiter;
    if delimiter == NO_DELIMITER || layout.width == 1 {
        return true;
    }
    // Values hardly ever contain tabs.
    if delimiter == b'\t' && field.contains(&delimiter) {
        return true;
    }

    // In running text, white space follows a comma or a semicolon.
    let separates_cells = |at: usize| match field.get(at + 1) {
        Some(b' ') => layout.syntax.is_padded,
        next => !next.is_some_and(u8::is_ascii_whitespace),
    };
    let has_cells = memchr::memchr_iter(delimiter, field).any(separates_cells);
    if !has_cells && fields == layout.width {
        return false;
    }

    let cells_in = |line: &[u8]| memchr::memchr_iter(delimiter, line).count() + 1;
    let mut lines = field.split(|&byte| byte == b'\n');
    let first = column + lines.next().map_or(1, cells_in);
    let last = lines.next_back().map_or(1, cells_in) + (fields - column - 1);
    let mut between = lines.filter(|line| !line.trim_ascii().is_empty()).map(cells_in);

    // Also accept lines that all have the same number of cells, even if that is not the table's width. Without a
    // header, the width may have been derived from this very row, and be wrong.
    let is_even = first > 1 && first == last && between.clone().all(|cells| cells == first);
    let is_row = |cells: usize| cells == layout.width;
    is_even || (has_cells && (between.any(is_row) || (is_row(first) && is_row(last))))
}
