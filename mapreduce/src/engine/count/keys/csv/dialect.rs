//! Reads the first rows of a table with each possible delimiter, and rates how well each one fits.

use std::borrow::Cow;
use std::cmp::Reverse;

use super::split::{each_field, unquoted};
use crate::engine::count::block::{CsvLayout, CsvSyntax};
use crate::engine::count::keys::lines::DELIMITERS;

/// The number of rows that a sample has at most.
const SAMPLE_ROWS: usize = 40;

/// The delimiter of a table with one column. It splits no row.
pub(super) const NO_DELIMITER: u8 = b'\n';

/// A row that is not blank.
pub(super) struct Row<'a> {
    /// The fields, with their quotes and blanks.
    pub(super) fields: Vec<&'a [u8]>,
    pub(super) start: usize,
    /// The offset after the row's line feed.
    pub(super) end: usize,
}

/// The first rows of a table, read with one delimiter.
pub(super) struct Sample<'a> {
    pub(super) syntax: CsvSyntax,
    pub(super) rows: Vec<Row<'a>>,
    /// The most frequent number of fields among the rows that have several, or else 1.
    pub(super) width: usize,
}

/// How well a candidate delimiter fits a table. A greater rating is better. The derived ordering compares the struct's
/// fields in the order in which they are declared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rating {
    /// The delimiter yields a regular table, and does not look like punctuation or a decimal comma.
    is_convincing: bool,
    /// The rows that have the table's width.
    fitting_rows: usize,
    /// The number of fields with a quote in the middle, which is a sign of a wrong delimiter.
    stray_quotes: Reverse<usize>,
    /// Values hardly ever contain tabs.
    is_tab: bool,
}

/// Parses the first rows of `text` once for each candidate delimiter. If a delimiter is `given`, it is the only
/// candidate. Otherwise the candidates are the common delimiters that split at least one row.
pub(super) fn samples(text: &[u8], given: Option<u8>, has_quotes: bool) -> Vec<Sample<'_>> {
    if let Some(delimiter) = given {
        return vec![Sample::new(text, delimiter, has_quotes)];
    }
    let present = DELIMITERS.into_iter().filter(|&byte| memchr::memchr(byte, text).is_some());
    present
        .map(|delimiter| Sample::new(text, delimiter, has_quotes))
        .filter(|it| it.width > 1)
        .collect()
}

impl Row<'_> {
    /// The values of the fields, without quotes and blanks.
    pub(super) fn cells(&self) -> impl Iterator<Item = Cow<'_, str>> {
        self.fields.iter().map(|field| match field.trim_ascii() {
            quoted @ [b'"', ..] => {
                String::from_utf8_lossy(&unquoted(quoted)).trim().to_owned().into()
            }
            plain => match String::from_utf8_lossy(plain) {
                Cow::Borrowed(text) => text.trim().into(),
                owned @ Cow::Owned(_) => owned,
            },
        })
    }

    pub(super) fn filled_cells(&self) -> usize {
        self.cells().filter(|cell| !cell.is_empty()).count()
    }

    pub(super) fn is_comment(&self) -> bool {
        self.fields[0].starts_with(b"# ")
    }

    /// Whether a blank follows each delimiter that has a value after it.
    fn is_padded(&self) -> bool {
        let mut later_values =
            self.fields[1..].iter().filter(|it| !it.trim_ascii().is_empty()).peekable();
        later_values.peek().is_some() && later_values.all(|field| field.starts_with(b" "))
    }
}

impl<'a> Sample<'a> {
    /// Reads the first rows of `text`, and decides whether blanks after `delimiter` are padding.
    pub(super) fn new(text: &'a [u8], delimiter: u8, has_quotes: bool) -> Self {
        let syntax = CsvSyntax { delimiter, is_padded: false, has_quotes };
        let strict = Self::read(text, syntax);
        let has_blank = |row: &Row| row.fields[1..].iter().any(|field| field.starts_with(b" "));
        if delimiter == b' ' || !strict.rows.iter().any(has_blank) {
            return strict;
        }

        let padded = Self::read(text, CsvSyntax { is_padded: true, ..syntax });
        let padded_rows = padded.fitting_rows().filter(|row| row.is_padded()).count();
        let fitting_rows = padded.fitting_rows().count();
        let is_mostly_padded = padded_rows * 2 > fitting_rows;
        // For example, the row `1, "Berg, Anna",Oslo` has three fields only if the blank is
        // padding.
        let fits_better = fitting_rows > strict.fitting_rows().count();

        if is_mostly_padded || fits_better { padded } else { strict }
    }

    fn read(text: &'a [u8], syntax: CsvSyntax) -> Self {
        let mut rows = Vec::new();
        let mut fields = Vec::new();
        let mut row_start = 0;
        each_field(text, syntax, |start, end, ends_row| {
            fields.push(&text[start..end]);
            if ends_row {
                let row =
                    Row { fields: std::mem::take(&mut fields), start: row_start, end: end + 1 };
                row_start = row.end;
                if row.fields.iter().any(|field| !field.trim_ascii().is_empty()) {
                    rows.push(row);
                }
            }
            rows.len() < SAMPLE_ROWS
        });

        let widths = || rows.iter().map(|row| row.fields.len()).filter(|&width| width > 1);
        let frequency = |width: usize| widths().filter(|&other| other == width).count();
        let width = widths().max_by_key(|&width| (frequency(width), width)).unwrap_or(1);
        Self { syntax, rows, width }
    }

    /// The layout for counting `column` in a table of `width` columns.
    pub(super) fn layout(&self, column: usize, width: usize) -> CsvLayout {
        CsvLayout { column, syntax: self.syntax, width, ..CsvLayout::default() }
    }

    /// Whether a row has column `number`, counted from 1.
    pub(super) fn has_column(&self, number: usize) -> bool {
        number > 0 && self.rows.iter().any(|row| row.fields.len() >= number)
    }

    pub(super) fn fitting_rows(&self) -> impl Iterator<Item = &Row<'a>> {
        self.rows.iter().filter(|row| row.fields.len() == self.width)
    }

    /// Whether most rows have the table's width.
    pub(super) fn is_regular(&self) -> bool {
        let rows = self.rows.iter().filter(|row| !row.is_comment()).count();
        self.fitting_rows().count() * 2 > rows
    }

    pub(super) fn rating(&self) -> Rating {
        let has_stray_quote = |field: &&&[u8]| match field.trim_ascii() {
            [b'"', .., b'"'] => false,
            field => field.contains(&b'"'),
        };
        let fields = self.rows.iter().flat_map(|row| &row.fields);

        Rating {
            is_convincing: self.is_regular() && !self.looks_like_text(),
            fitting_rows: self.fitting_rows().count(),
            stray_quotes: Reverse(fields.filter(has_stray_quote).count()),
            is_tab: self.syntax.delimiter == b'\t',
        }
    }

    /// Whether each occurrence of the delimiter could be part of a value: punctuation before a
    /// blank, or a comma between digits.
    fn looks_like_text(&self) -> bool {
        let is_digit = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_digit);
        let mut neighbours = self.rows.iter().flat_map(|row| row.fields.array_windows());

        neighbours.all(|[left, right]| {
            let is_in_number = is_digit(left.last()) && is_digit(right.first());
            let is_punctuation = right.starts_with(b" ");
            match self.syntax.delimiter {
                b',' => is_in_number || is_punctuation,
                b';' => is_punctuation,
                _ => false,
            }
        })
    }
}
