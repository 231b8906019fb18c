//! Finds a column of CSV.
//!
//! - `dialect` detects the delimiter from the first rows, and `header` finds the column there.
//! - `split` cuts text into fields, and `extra_rows` recognises rows without data.
//! - `moved_column` finds a later header that orders the columns differently.
//! - `swallowed_rows` finds a quoted field that seems to hold rows.
//! - This file picks the column from each row, and takes off quotes and padding.

mod dialect;
mod extra_rows;
mod header;
mod moved_column;
mod split;
mod swallowed_rows;

pub use self::header::Column;
pub(super) use self::header::find_table;
pub(super) use self::split::replace_lone_returns;
use self::split::{FieldEnds, each_field, unquoted};
use super::lines::{self, without_return};
use crate::engine::count::block::{Block, CsvLayout, CsvSyntax, InputProblem};
use crate::engine::count::reading::Reading;
use crate::engine::simd;

const WIDE_ROW: &str = "this row has more fields than the first row of the table, so its columns \
                        may be shifted; a value that contains the delimiter needs quotes";
const SHORT_ROW: &str = "this row ends before the column; such rows were counted as the empty key";

/// Where the last whole row of `text` ends.
pub(super) fn last_end(text: &[u8], syntax: CsvSyntax) -> Option<usize> {
    if !syntax.has_quotes || memchr::memchr(b'"', text).is_none() {
        return lines::last_end(text);
    }

    let mut ends = FieldEnds::new(syntax, |_, _, _| ());
    simd::scan(text, &mut ends);
    if !ends.has_stray_quote {
        return ends.last_row_end;
    }

    let mut last_row_end = None;
    each_field(text, syntax, |_, end, ends_row| {
        if ends_row {
            last_row_end = Some(end + 1);
        }
        true
    });
    last_row_end
}

/// Appends the spans of the counted columns, row by row. Returns the rows that may have been
/// misread.
pub(super) fn find(
    block: &mut Block,
    reading: &Reading,
    spans: &mut Vec<u32>,
) -> Vec<InputProblem> {
    let layouts = block.layout.csv.clone();
    if let [layout] = layouts[..] {
        return find_column(block, layout, reading, spans);
    }

    let mut suspects = Vec::new();
    let mut cells = Vec::new();
    for (nth, &layout) in layouts.iter().enumerate() {
        cells.clear();
        suspects.extend(find_column(block, layout, reading, &mut cells));

        assert!(nth == 0 || spans.len() == cells.len() * layouts.len(), "the rows are the same");
        spans.resize(cells.len() * layouts.len(), 0);
        let places = spans.as_chunks_mut::<2>().0.iter_mut().skip(nth).step_by(layouts.len());
        for (place, cell) in places.zip(cells.as_chunks().0) {
            *place = *cell;
        }
    }
    suspects
}

/// Appends to `spans` the start and end offsets of one column's value in each row of `block`. Returns warnings about
/// rows that may have been misread.
///
/// There are at most two warnings. One is for an irregular row: a row that is wider than the header, is too short to
/// have the column, or does not seem to hold data. The other is for the first quoted field that seems to contain whole
/// rows.
///
/// Blank lines are skipped. So are lines with only delimiters, which is how spreadsheets save an
/// empty row.
fn find_column(
    block: &mut Block,
    layout: CsvLayout,
    reading: &Reading,
    spans: &mut Vec<u32>,
) -> Vec<InputProblem> {
    let text = block.text();

    let mut picker = ColumnPicker::new(text, layout, spans);
    let mut ends = FieldEnds::new(
        layout.syntax,
        #[inline(always)]
        |start, end, ends_row| picker.on_field(start, end, ends_row),
    );
    simd::scan(text, &mut ends);

    let has_stray_quote = ends.has_stray_quote;
    let swallowed = ends
        .may_have_quoted_line_feeds()
        .then(|| swallowed_rows::find(text, layout, has_stray_quote, reading.has_quotes.is_some()));

    if has_stray_quote || layout.is_data_only {
        spans.clear();
        picker = ColumnPicker::new(text, layout, spans);
        let mut spans_before_row = 0;
        each_field(text, layout.syntax, |start, end, ends_row| {
            if ends_row && layout.is_data_only && picker.is_extra_row(end) {
                picker.skip_row(end, spans_before_row);
            } else {
                picker.on_field(start, end, ends_row);
            }
            if ends_row {
                spans_before_row = picker.spans.len();
            }
            true
        });
    }

    let mut odd_row = picker.odd_row;
    if !layout.is_data_only {
        let extra_row = extra_rows::find_near_ends(text, layout);
        odd_row = extra_row.into_iter().chain(odd_row).min_by_key(|(at, _)| *at);
    }

    // A header that moves the column takes priority over the other warnings, because it affects all rows below it.
    let odd_row = moved_column::find(text, layout).or(odd_row);

    if layout.syntax.is_padded && !reading.keeps_padding {
        trim(text, spans);
    }
    if layout.syntax.has_quotes {
        unquote(block, spans);
    }

    let suspects = odd_row.into_iter().chain(swallowed.flatten());
    suspects.map(|(at, why)| InputProblem { at, why: why.to_owned() }).collect()
}

/// Receives every field, and keeps the spans of those in one column.
struct ColumnPicker<'a> {
    text: &'a [u8],
    layout: CsvLayout,
    row_start: usize,
    /// The column of the next field.
    column: usize,
    spans: &'a mut Vec<u32>,
    /// The offset of the first row that may have been misread, and the warning about it.
    odd_row: Option<(usize, &'static str)>,
}

impl<'a> ColumnPicker<'a> {
    fn new(text: &'a [u8], layout: CsvLayout, spans: &'a mut Vec<u32>) -> Self {
        Self { text, layout, row_start: 0, column: 0, spans, odd_row: None }
    }

    #[inline(always)]
    fn on_field(&mut self, start: usize, end: usize, ends_row: bool) {
        let wanted = self.layout.column;
        let column = self.column;
        self.column += 1;
        if !ends_row {
            if column == wanted {
                self.spans.extend_from_slice(&[start as u32, end as u32]);
            }
            return;
        }

        self.column = 0;
        let row_start = std::mem::replace(&mut self.row_start, end + 1);
        let end = without_return(self.text, start, end);
        if column >= self.layout.width {
            self.check_width(row_start, start, end, column);
        }

        let are_earlier_fields_empty = start - row_start == column;
        if are_earlier_fields_empty && self.text[start..end].trim_ascii().is_empty() {
            // The row is empty, so remove the span that was added for it.
            if column > wanted {
                self.spans.truncate(self.spans.len() - 2);
            }
        } else if column == wanted {
            self.spans.extend_from_slice(&[start as u32, end as u32]);
        } else if column < wanted {
            self.odd_row.get_or_insert((row_start, SHORT_ROW));
            self.spans.extend_from_slice(&[end as u32, end as u32]);
        }
    }

    /// Whether the current row, whose line feed is at `end`, holds no data.
    fn is_extra_row(&self, end: usize) -> bool {
        extra_rows::is_extra(self.text[self.row_start..end].trim_ascii_end(), self.layout)
    }

    /// Discards the current row, which ends at the line feed at offset `end`. `span_numbers` is the length that `spans`
    /// had before this row.
    fn skip_row(&mut self, end: usize, span_numbers: usize) {
        let row = self.text[self.row_start..end].trim_ascii_end();
        if let Some(doubt) = extra_rows::warning_for(row, self.layout) {
            self.odd_row.get_or_insert((self.row_start, doubt));
        }

        self.spans.truncate(span_numbers);
        self.column = 0;
        self.row_start = end + 1;
    }

    /// Called for a row that has more fields than the header. Records a warning, unless all extra fields are empty. The
    /// row's last field is at `start..end`, and has the index `column`.
    #[cold]
    fn check_width(&mut self, row_start: usize, start: usize, end: usize, column: usize) {
        let other_extra_fields = column - self.layout.width;
        let extra = &self.text[start - 1 - other_extra_fields..end];
        if extra.iter().any(|&byte| byte != self.layout.syntax.delimiter && byte != b' ') {
            self.odd_row.get_or_insert((row_start, WIDE_ROW));
        }
    }
}

/// Takes the blanks off both ends of each span.
fn trim(text: &[u8], spans: &mut [u32]) {
    for [start, end] in spans.as_chunks_mut().0 {
        let field = &text[*start as usize..*end as usize];
        *start += (field.len() - field.trim_ascii_start().len()) as u32;
        *end = *start + field.trim_ascii().len() as u32;
    }
}

/// Takes the quotes off the fields that have them.
fn unquote(block: &mut Block, spans: &mut [u32]) {
    if memchr::memchr(b'"', block.text()).is_none() {
        return;
    }

    for span in spans.as_chunks_mut().0 {
        let [start, end] = *span;
        let field = &block.text()[start as usize..end as usize];
        let [b'"', inner @ ..] = field else { continue };

        let has_only_closing_quote = memchr::memchr(b'"', inner) == inner.len().checked_sub(1);
        *span = if has_only_closing_quote && !inner.is_empty() {
            [start + 1, end - 1]
        } else {
            block.add(&unquoted(field))
        };
    }
}
