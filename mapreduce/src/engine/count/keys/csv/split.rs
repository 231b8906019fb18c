//! Cuts CSV into fields.
//!
//! As in RFC 4180, a quote is special only at the beginning of a field. The field then extends to
//! the next quote that is not doubled. If all quotes follow this rule, a byte is inside quotes
//! exactly if an odd number of quotes precede it, and [`FieldEnds`] computes that for 64 bytes at
//! once. Text with a stray quote, such as `5" pipe`, is read byte by byte by [`each_field`].

use crate::engine::count::block::CsvSyntax;
use crate::engine::count::keys::lines::DELIMITERS;
use crate::engine::input::line_ends;
use crate::engine::simd::{Scan, Vectors};

/// The position of a byte within its field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    FieldStart,
    Unquoted,
    Quoted,
    /// After a quote that either closed the field or is the first of a doubled quote.
    AfterQuote,
}

impl Position {
    /// The position after the next byte. An unquoted byte that `is_separator` begins the next field.
    #[inline(always)]
    fn after(self, is_quote: bool, is_separator: bool) -> Self {
        match (self, is_quote) {
            (Self::Quoted, true) => Self::AfterQuote,
            (Self::Quoted, false) | (Self::FieldStart | Self::AfterQuote, true) => Self::Quoted,
            _ if is_separator => Self::FieldStart,
            _ => Self::Unquoted,
        }
    }
}

/// Splits `text` into fields, byte by byte. Calls `on_field` with each field's start offset, its end offset, and
/// whether it is the last field of its row. Stops when `on_field` returns `false`. If `is_padded` is set, an opening
/// quote may be preceded by blanks.
pub(super) fn each_field(
    text: &[u8],
    CsvSyntax { delimiter, is_padded, has_quotes }: CsvSyntax,
    mut on_field: impl FnMut(usize, usize, bool) -> bool,
) {
    let mut start = 0;
    let mut position = Position::FieldStart;

    for (at, &byte) in text.iter().enumerate() {
        if is_padded && byte == b' ' && position == Position::FieldStart {
            continue;
        }
        position = position.after(has_quotes && byte == b'"', byte == delimiter || byte == b'\n');
        if position == Position::FieldStart {
            if !on_field(start, at, byte == b'\n') {
                return;
            }
            start = at + 1;
        }
    }
}

/// Converts each carriage return that ends a row without a following line feed into a line feed. Carriage returns
/// inside quoted fields are kept. If `delimiter` is `None`, any of the common delimiters is assumed to start a new
/// field, and so may be followed by an opening quote.
pub(in super::super) fn replace_lone_returns(
    text: &mut [u8],
    delimiter: Option<u8>,
    has_quotes: bool,
) {
    if !line_ends::has_lone_return(text) {
        return;
    }

    let delimiters = delimiter.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref);
    let mut position = Position::FieldStart;
    for at in 0..text.len() {
        let byte = text[at];
        if byte == b' ' && position == Position::FieldStart {
            continue;
        }
        let is_separator = byte == b'\n' || byte == b'\r' || delimiters.contains(&byte);
        position = position.after(has_quotes && byte == b'"', is_separator);

        // In CR CR LF, the first carriage return is converted too. That is harmless: it only adds a blank line, and
        // blank lines are skipped.
        let is_lone = byte == b'\r' && text.get(at + 1).is_some_and(|&next| next != b'\n');
        if is_lone && position == Position::FieldStart {
            text[at] = b'\n';
        }
    }
}

/// `field` without its quotes, and with one quote for each doubled one.
pub(super) fn unquoted(field: &[u8]) -> Vec<u8> {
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

/// Whether a quoted field has text after its closing quote. `inner` is the field without its opening quote.
pub(super) fn has_text_after_quote(inner: &[u8]) -> bool {
    let mut quotes = memchr::memchr_iter(b'"', inner);
    while let Some(at) = quotes.next() {
        if quotes.next() != Some(at + 1) {
            return at + 1 < inner.len();
        }
    }
    false
}

/// Calls `on_field` for each field as [`each_field`] does, but looks at 64 bytes at a time.
pub(super) struct FieldEnds<F> {
    delimiter: u8,
    /// All ones if quotes have a meaning, and otherwise 0.
    quote_mask: u64,
    on_field: F,
    field_start: usize,
    /// The end of the last whole row.
    pub(super) last_row_end: Option<usize>,
    /// All ones if the previous byte was quoted, and otherwise 0.
    quoted: u64,
    /// 1 if the previous byte was a separator or a quote, and otherwise 0. An opening quote is valid only after such a
    /// byte.
    allows_quote: u64,
    /// Whether a quote was found inside an unquoted field. If so, all results are invalid.
    pub(super) has_stray_quote: bool,
    /// Not 0 if a line feed was quoted.
    quoted_line_feeds: u64,
}

impl<F> FieldEnds<F> {
    pub(super) fn new(syntax: CsvSyntax, on_field: F) -> Self {
        Self {
            delimiter: syntax.delimiter,
            quote_mask: if syntax.has_quotes { u64::MAX } else { 0 },
            on_field,
            field_start: 0,
            last_row_end: None,
            quoted: 0,
            allows_quote: 1,
            has_stray_quote: false,
            quoted_line_feeds: 0,
        }
    }

    /// Whether the text may have a field that spans lines.
    pub(super) fn may_have_quoted_line_feeds(&self) -> bool {
        self.quoted_line_feeds != 0 || self.has_stray_quote
    }
}

impl<F: FnMut(usize, usize, bool)> Scan for FieldEnds<F> {
    #[inline(always)]
    fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]) {
        let line_feeds = V::equal(bytes, b'\n');
        let quotes = V::equal(bytes, b'"') & self.quote_mask;
        let mut ends = line_feeds | V::equal(bytes, self.delimiter);
        let allow_quote = ends | quotes;

        if quotes | self.quoted != 0 {
            let inside = prefix_parity(quotes) ^ self.quoted;
            let opening_quotes = quotes & inside;
            self.has_stray_quote |= opening_quotes & !(allow_quote << 1 | self.allows_quote) != 0;
            self.quoted_line_feeds |= line_feeds & inside;

            ends &= !inside;
            self.quoted = 0_u64.wrapping_sub(inside >> 63);
        }
        self.allows_quote = allow_quote >> 63;

        while ends != 0 {
            let bit = ends.trailing_zeros();
            let end = at + bit as usize;
            let ends_row = line_feeds >> bit & 1 == 1;
            (self.on_field)(self.field_start, end, ends_row);

            self.field_start = end + 1;
            self.last_row_end = if ends_row { Some(end + 1) } else { self.last_row_end };
            ends &= ends - 1;
        }
    }
}

/// Sets each bit that has an odd number of ones at or below it in `bits`.
#[inline(always)]
fn prefix_parity(mut bits: u64) -> u64 {
    for shift in [1, 2, 4, 8, 16, 32] {
        bits ^= bits << shift;
    }
    bits
}
