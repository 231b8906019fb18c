//! Splits JSON text into records, so that an array of any length can be read in little memory.
//!
//! This module only matches brackets and quotes. The parser validates each record afterwards.

use std::ops::Range;

use serde::de::IgnoredAny;

use super::path::EACH_ELEMENT;
use crate::engine::count::block::JsonFraming;
use crate::engine::count::keys::lines;

/// Detects from the `head` of a file how its records are separated.
pub(in super::super) fn framing(head: &[u8], path: &[String]) -> JsonFraming {
    let framing = framing_by_first_value(head, path);
    // The first line of a log may be a banner, or the end of a record that was cut off.
    if framing != JsonFraming::Lines && has_object_lines(head) && has_bad_record(head, framing) {
        return JsonFraming::Lines;
    }
    framing
}

/// Whether most lines of `head` that begin with a brace are whole objects.
fn has_object_lines(head: &[u8]) -> bool {
    let lines = Records::new(head, JsonFraming::Lines).map(|line| head[line].trim_ascii_end());
    let mut majority = 0_isize;
    for line in lines.filter(|line| line.starts_with(b"{")) {
        majority += if line.ends_with(b"}") && is_json(line) { 1 } else { -1 };
    }
    majority > 0
}

/// Whether a record of `head` is not JSON. The last record may go on after `head`.
fn has_bad_record(head: &[u8], framing: JsonFraming) -> bool {
    let mut records = Records::new(head, framing);
    if records.any(|record| !is_json(&head[record])) {
        return true;
    }

    let rest = &head[records.offset..];
    let whole_lines = &rest[..lines::last_end(rest).unwrap_or(0)];
    serde_json::from_slice::<IgnoredAny>(whole_lines).is_err_and(|error| !error.is_eof())
}

pub(super) fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

/// Whether the invalid `record` can be skipped safely, because the start of the next record is
/// certain.
pub(super) fn can_skip(record: &[u8], framing: JsonFraming) -> bool {
    framing == JsonFraming::Lines || matches!(record, [b'{', .., b'}'] | [b'[', .., b']'])
}

fn framing_by_first_value(head: &[u8], path: &[String]) -> JsonFraming {
    let head = head.trim_ascii_start();
    let first_end = value_length(head);
    let (first, rest) = head.split_at(first_end.unwrap_or(head.len()));

    if let [b'[', inside @ ..] = first {
        let is_whole_file = rest.trim_ascii().is_empty();
        let has_arrays_inside = inside.trim_ascii_start().starts_with(b"[");
        // Decide whether the records are the elements of this top-level array, or the array as a whole. A path that
        // starts with `[]` or an index applies to the whole array. The exception is an index when the file is one array
        // of arrays: that is a table, and the index selects a column in each row.
        let is_for_elements = match path.first() {
            Some(step) if step == EACH_ELEMENT => false,
            Some(step) if step.parse::<usize>().is_ok() => is_whole_file && has_arrays_inside,
            Some(_) => is_whole_file || first.contains(&b'\n'),
            None => is_whole_file,
        };
        if is_for_elements {
            return JsonFraming::Elements { is_in_array: false };
        }
    }

    let rest_of_line = rest.split(|&byte| byte == b'\n').next().unwrap_or_default();
    let is_one_line = first_end.is_some() && !first.contains(&b'\n');
    if is_one_line && rest_of_line.trim_ascii().is_empty() {
        JsonFraming::Lines
    } else {
        JsonFraming::Values
    }
}

/// Returns the offset just after the last complete record in `text` and any separators that follow it. Updates
/// `framing` to the state at that offset.
pub(in super::super) fn last_end(text: &[u8], framing: &mut JsonFraming) -> Option<usize> {
    if *framing == JsonFraming::Lines {
        return lines::last_end(text);
    }

    let mut records = Records::new(text, *framing);
    records.by_ref().for_each(drop);
    *framing = records.framing;
    (records.offset > 0).then_some(records.offset)
}

/// The ranges of the whole records of a text.
pub(super) struct Records<'a> {
    text: &'a [u8],
    /// The beginning of the text that has not been consumed.
    offset: usize,
    framing: JsonFraming,
}

impl<'a> Records<'a> {
    pub(super) fn new(text: &'a [u8], framing: JsonFraming) -> Self {
        Self { text, offset: 0, framing }
    }

    fn next_line(&mut self) -> Option<Range<usize>> {
        loop {
            let start = self.offset + mark_bytes(&self.text[self.offset..]);
            let end = start + memchr::memchr(b'\n', &self.text[start..])?;
            self.offset = end + 1;
            if !self.text[start..end].trim_ascii().is_empty() {
                return Some(start..end);
            }
        }
    }

    fn next_value(&mut self) -> Option<Range<usize>> {
        loop {
            match (&mut self.framing, *self.text.get(self.offset)?) {
                (_, b' ' | b'\t' | b'\r' | b'\n' | b',') => {}
                (JsonFraming::Elements { is_in_array: inside @ false }, b'[') => *inside = true,
                (JsonFraming::Elements { is_in_array: inside @ true }, b']') => *inside = false,
                _ if mark_bytes(&self.text[self.offset..]) > 0 => self.offset += BOM.len() - 1,
                _ => break,
            }
            self.offset += 1;
        }

        let start = self.offset;
        self.offset += value_length(&self.text[start..])?;
        Some(start..self.offset)
    }
}

impl Iterator for Records<'_> {
    type Item = Range<usize>;

    fn next(&mut self) -> Option<Range<usize>> {
        if self.framing == JsonFraming::Lines { self.next_line() } else { self.next_value() }
    }
}

const BOM: &[u8] = "\u{feff}".as_bytes();

/// The length of the byte-order mark that begins `text`, or 0. Marks occur in the middle of a file
/// that was concatenated with `cat`.
fn mark_bytes(text: &[u8]) -> usize {
    if text.starts_with(BOM) { BOM.len() } else { 0 }
}

/// The length of the value at the beginning of `text`, or `None` if the value is incomplete.
fn value_length(text: &[u8]) -> Option<usize> {
    if !matches!(text.first()?, b'"' | b'[' | b'{') {
        let ends_scalar = |byte: &u8| byte.is_ascii_whitespace() || b",]".contains(byte);
        return text[1..].iter().position(ends_scalar).map(|at| at + 1);
    }

    let mut depth: usize = 0;
    let mut at = 0;
    loop {
        match *text.get(at)? {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b'"' => {
                at = string_end(text, at)?;
                // A JSON string cannot contain a line feed, so the record is invalid. End it here, so that the parser
                // reports the error for this line. If the line feed is the last byte of `text`, the file may just be
                // truncated, so treat the value as incomplete.
                if text[at] == b'\n' {
                    return (at + 1 < text.len()).then_some(at + 1);
                }
            }
            _ => {}
        }
        at += 1;
        if depth == 0 {
            return Some(at);
        }
    }
}

/// The offset of the quote or the line feed that ends the string whose first quote is at `start`.
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += memchr::memchr3(b'"', b'\\', b'\n', text.get(at..)?)?;
        if text[at] != b'\\' {
            return Some(at);
        }
        at += 2;
    }
}
