//! A column of CSV.
//!
//! A quote counts only at the beginning of a field, where RFC 4180 has it; there the field ends with the next quote that is
//! not doubled. As long as all quotes are so, an odd number of them before a byte says that the byte is quoted, which 64 bytes
//! show at once. A block with other quotes, such as `5" pipe`, is read byte by byte.

use super::super::super::simd::{self, Scan, Vectors};
use super::super::block::{Block, Layout};
use super::lines::without_return;
use super::{Column, Wrong};

/// What may stand between fields, beside commas.
const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// So many rows may stand above the header.
const TITLE_ROWS_MAX: usize = 20;

/// Finds the column at the top of `text`, and where the rows to be counted begin.
pub(super) fn begin(
    text: &[u8],
    column: &Column,
    delimiter: Option<u8>,
) -> Result<(Layout, usize), Wrong> {
    let wrong = |why| Wrong { at: 0, why };
    let given = delimiter.map(|delimiter| [delimiter]);
    let delimiters = given.as_ref().map_or(&DELIMITERS[..], |given| &given[..]);
    let (row, _) = row_at(text, 0, delimiters[0]);
    let shown = || row.join(&char::from(delimiters[0]).to_string());
    match column {
        Column::Name(name) => {
            let found =
                delimiters.iter().filter_map(|&delimiter| header(text, name.trim(), delimiter));
            found.min_by_key(|(_, end)| *end).ok_or_else(|| {
                wrong(format!("no column is named `{name}` in the first row, `{}`", shown()))
            })
        }
        Column::Number(number) if (1..=row.len()).contains(number) => {
            Ok((Layout { column: number - 1, delimiter: delimiters[0] }, 0))
        }
        Column::Number(number) => Err(wrong(format!(
            "there is no column {number} in the first row, `{}`; columns count from 1, and a delimiter other than `{}` has to be given",
            shown(),
            char::from(delimiters[0]),
        ))),
    }
}

/// The fields of the row that begins at `begin`, and where the next row begins.
fn row_at(text: &[u8], begin: usize, delimiter: u8) -> (Vec<String>, usize) {
    let (mut fields, mut end, rest) = (Vec::new(), text.len(), &text[begin..]);
    each_end(rest, delimiter, |start, at, is_last| {
        fields.push(String::from_utf8_lossy(&unquoted(&rest[start..at])).trim().to_owned());
        end = begin + at + 1;
        !is_last
    });
    (fields, end)
}

/// Finds the column `name`, and the end of the row that names it. Titles and comments may stand above that row: they fill
/// fewer cells than it does, which tells them from a header above a value that happens to be `name`.
fn header(text: &[u8], name: &str, delimiter: u8) -> Option<(Layout, usize)> {
    let (mut begin, mut filled_above) = (0, None);
    for _ in 0..=TITLE_ROWS_MAX {
        let (fields, end) = row_at(text, begin, delimiter);
        let filled = Some(fields.iter().filter(|field| !field.is_empty()).count());
        let is_same = |field: &String| field.to_lowercase() == name.to_lowercase();
        let exact = fields.iter().position(|field| field == name);
        if let Some(column) = exact.or_else(|| fields.iter().position(is_same)) {
            return (filled > filled_above).then_some((Layout { column, delimiter }, end));
        }
        (begin, filled_above) = (end, filled.max(filled_above));
    }
    None
}

/// Where the last whole row of `text` ends.
pub(super) fn last_end(text: &[u8], layout: Layout) -> Option<usize> {
    let mut ends = Ends::new(layout.delimiter, |_, _, _| ());
    simd::scan(text, &mut ends);
    let mut last = ends.last;
    if ends.is_stray {
        last = None;
        each_end(text, layout.delimiter, |_, at, is_last| {
            last = if is_last { Some(at + 1) } else { last };
            true
        });
    }
    last
}

/// Finds the column in each row of `block`. Blank lines are no rows, nor are lines of delimiters alone, as
/// spreadsheets save an empty row.
pub(super) fn find(block: &mut Block, spans: &mut Vec<u32>) {
    let (text, delimiter) = (block.text(), block.layout.delimiter);
    let mut rows = Rows { text, wanted: block.layout.column, row_start: 0, column: 0, spans };
    let mut ends = Ends::new(delimiter, |start, end, is_last| rows.on_end(start, end, is_last));
    simd::scan(text, &mut ends);
    if ends.is_stray {
        (rows.row_start, rows.column) = (0, 0);
        rows.spans.clear();
        each_end(text, delimiter, |start, end, is_last| {
            rows.on_end(start, end, is_last);
            true
        });
    }
    unquote(block, spans);
}

/// Picks the wanted column of each row.
struct Rows<'a> {
    text: &'a [u8],
    wanted: usize,
    row_start: usize,
    column: usize,
    spans: &'a mut Vec<u32>,
}

impl Rows<'_> {
    #[inline(always)]
    fn on_end(&mut self, start: usize, end: usize, is_last: bool) {
        let column = self.column;
        self.column += 1;
        if is_last {
            self.column = 0;
            let row_start = std::mem::replace(&mut self.row_start, end + 1);
            let end = without_return(self.text, start, end);
            if start - row_start == column && self.text[start..end].trim_ascii().is_empty() {
                let noted = if column > self.wanted { 2 } else { 0 };
                self.spans.truncate(self.spans.len() - noted);
            } else if column <= self.wanted {
                // A short row has an empty one.
                let start = if column < self.wanted { end } else { start };
                self.spans.extend_from_slice(&[start as u32, end as u32]);
            }
        } else if column == self.wanted {
            self.spans.extend_from_slice(&[start as u32, end as u32]);
        }
    }
}

/// Takes the quotes off the fields that have them.
fn unquote(block: &mut Block, spans: &mut [u32]) {
    if memchr::memchr(b'"', block.text()).is_none() {
        return;
    }
    for span in spans.chunks_exact_mut(2) {
        let field = &block.text()[span[0] as usize..span[1] as usize];
        let [b'"', inner @ ..] = field else { continue };
        if memchr::memchr(b'"', inner).is_some_and(|at| at + 1 == inner.len()) {
            span[0] += 1;
            span[1] -= 1;
        } else {
            let field = unquoted(field);
            let (start, end) = block.add(&field);
            span.copy_from_slice(&[start as u32, end as u32]);
        }
    }
}

/// `field` without its quotes, and with a single one for each doubled one.
fn unquoted(field: &[u8]) -> Vec<u8> {
    let [b'"', inner @ ..] = field else { return field.to_vec() };
    let mut text = Vec::new();
    let mut is_quoted = true;
    let mut bytes = inner.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        if is_quoted && byte == b'"' && bytes.next_if_eq(&b'"').is_none() {
            is_quoted = false;
        } else {
            text.push(byte);
        }
    }
    text
}

/// Tells `on_end` of each field: its beginning, its end, and whether the row ends there. It says whether to go on.
fn each_end(text: &[u8], delimiter: u8, mut on_end: impl FnMut(usize, usize, bool) -> bool) {
    let mut start = 0;
    let mut state = State::Begin;
    for (at, &byte) in text.iter().enumerate() {
        state = match (state, byte) {
            (State::Quoted, b'"') => State::Closed,
            (State::Quoted, _) | (State::Begin | State::Closed, b'"') => State::Quoted,
            _ if byte == delimiter || byte == b'\n' => {
                if !on_end(start, at, byte == b'\n') {
                    return;
                }
                start = at + 1;
                State::Begin
            }
            _ => State::Plain,
        };
    }
}

/// Where in a field a byte is.
#[derive(Clone, Copy)]
enum State {
    Begin,
    Plain,
    Quoted,
    /// Behind a quote that closed the field, or is the first of two.
    Closed,
}

/// Tells `on_end` of each field as [`each_end`] does, 64 bytes at a time.
struct Ends<F> {
    delimiter: u8,
    on_end: F,
    start: usize,
    /// Where the last row ends.
    last: Option<usize>,
    /// All ones while the last byte is quoted.
    quoted: u64,
    /// 1 if a quote may open a field behind the last byte.
    before: u64,
    /// Whether there was a quote inside a field that does not begin with one. The text has to be read in the other way then.
    is_stray: bool,
}

impl<F> Ends<F> {
    fn new(delimiter: u8, on_end: F) -> Self {
        Self { delimiter, on_end, start: 0, last: None, quoted: 0, before: 1, is_stray: false }
    }
}

impl<F: FnMut(usize, usize, bool)> Scan for Ends<F> {
    #[inline(always)]
    fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]) {
        let newlines = V::equal(bytes, b'\n');
        let quotes = V::equal(bytes, b'"');
        let mut ends = newlines | V::equal(bytes, self.delimiter);
        let before = ends | quotes;
        if quotes | self.quoted != 0 {
            let inside = odd(quotes) ^ self.quoted;
            self.is_stray |= quotes & inside & !(before << 1 | self.before) != 0;
            ends &= !inside;
            self.quoted = 0_u64.wrapping_sub(inside >> 63);
        }
        self.before = before >> 63;
        while ends != 0 {
            let bit = ends.trailing_zeros();
            let end = at + bit as usize;
            let is_last = newlines >> bit & 1 == 1;
            (self.on_end)(self.start, end, is_last);
            self.start = end + 1;
            self.last = if is_last { Some(self.start) } else { self.last };
            ends &= ends - 1;
        }
    }
}

/// Each bit tells whether the number of bits up to it is odd.
#[inline(always)]
fn odd(mut bits: u64) -> u64 {
    for shift in [1, 2, 4, 8, 16, 32] {
        bits ^= bits << shift;
    }
    bits
}
