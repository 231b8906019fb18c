//! Processes the lines that a map command writes: extracts each line's key, chooses its reduce task, and determines its
//! position in the sort order.
//!
//! The engine can only sort records bytewise, by key and then by value. To support numeric and reversed sorting, this
//! module encodes each line as a record whose bytewise order is the order that the user asked for.

use std::io::{self, Write};
use std::str::FromStr;

use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};

/// How the lines of a map command are partitioned and sorted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyFormat {
    /// The byte between the fields of a line. Default: a tab.
    pub separator: u8,
    /// The number of leading fields that make up the key. Default: 1.
    pub key_fields: u32,
    /// The fields that choose a line's reduce task. Default: none, which stands for the key.
    pub partition_by: Vec<FieldRange>,
    /// The fields that lines are sorted by first. Ties are sorted by the key, and then by the rest
    /// of the line. Default: none.
    pub sort_by: Vec<FieldRange>,
}

impl Default for KeyFormat {
    fn default() -> Self {
        Self { separator: b'\t', key_fields: 1, partition_by: Vec::new(), sort_by: Vec::new() }
    }
}

/// Some adjacent fields of a line, parsed from the notation of `sort -k`.
///
/// `2,2` is the second field, `2,3` the second and third, and `2` all from the second on. The
/// letter `n` after a number compares the fields as a decimal number, and `r` reverses the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FieldRange {
    /// Counted from 1.
    first: u32,
    /// `None` stands for the last field of the line.
    last: Option<u32>,
    is_numeric: bool,
    is_reversed: bool,
}

impl FromStr for FieldRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            || "expected FIRST[,LAST][n][r] with fields from 1 on, as in 2,2nr".to_owned();
        let field = |text: &str| {
            let number = text.trim_end_matches(['n', 'r']).parse();
            number.ok().filter(|&number: &u32| number > 0).ok_or_else(invalid)
        };

        // Hadoop's options spell the range with `-k` in front.
        let text = text.trim_prefix("-k");
        let (first, last) = match text.split_once(',') {
            Some((first, last)) => (field(first)?, Some(field(last)?)),
            None => (field(text)?, None),
        };
        if last.is_some_and(|last| last < first) {
            return Err(invalid());
        }
        Ok(Self { first, last, is_numeric: text.contains('n'), is_reversed: text.contains('r') })
    }
}

impl FieldRange {
    /// The bytes of these fields, with the separators between them. Missing fields are empty.
    fn extract(self, line: &[u8], separator: u8) -> &[u8] {
        let start = match self.first {
            1 => 0,
            first => (end_of_field(line, separator, first - 1) + 1).min(line.len()),
        };
        let end = self.last.map_or(line.len(), |last| end_of_field(line, separator, last));
        &line[start..end]
    }
}

/// The offset at which field `number`, counted from 1, ends.
fn end_of_field(line: &[u8], separator: u8, number: u32) -> usize {
    let earlier_separators = number.saturating_sub(1) as usize;
    memchr::memchr_iter(separator, line).nth(earlier_separators).unwrap_or(line.len())
}

impl KeyFormat {
    /// Whether lines with the same key, or with the same partition fields, are still adjacent after sorting by
    /// `sort_by`. Most reducers rely on that.
    pub fn sorts_groups_together(&self) -> bool {
        let last_of = |range: &FieldRange| range.last.unwrap_or(u32::MAX);
        let begins_with = |first: u32, last: u32| {
            let inside = |range: &&FieldRange| (first..=last).contains(&range.first);
            let leading: Vec<_> = self.sort_by.iter().take_while(inside).collect();
            let widths = leading.iter().map(|range| last_of(range).min(last) - range.first + 1);
            leading.len() == self.sort_by.len()
                || widths.fold(0, u32::saturating_add) > last - first
        };

        let partition = self.partition_by.first();
        begins_with(1, self.key_fields.max(1))
            || partition.is_some_and(|range| begins_with(range.first, last_of(range)))
    }

    /// Whether these settings make sense only for lines of several fields.
    pub(super) fn needs_separator(&self) -> bool {
        self.key_fields > 1
            || !self.partition_by.is_empty()
            || self.sort_by.iter().any(|range| range.first > 1)
    }

    fn key<'a>(&self, line: &'a [u8]) -> &'a [u8] {
        &line[..end_of_field(line, self.separator, self.key_fields)]
    }

    /// The hash that selects the reduce task for `line`. It is MD5, so that the output is partitioned exactly as by
    /// `madoop`, a Python implementation of Hadoop Streaming.
    pub(super) fn hash(&self, line: &[u8]) -> u128 {
        let mut hasher = Md5::new();
        if self.partition_by.is_empty() {
            hasher.update(self.key(line));
        }
        for range in &self.partition_by {
            let fields = range.extract(line, self.separator);
            if range.is_numeric {
                let mut number = Vec::new();
                encode_number(fields, &mut number);
                hasher.update(number);
            } else {
                hasher.update(fields);
            }
        }
        u128::from_be_bytes(hasher.finalize().into())
    }

    /// Appends a sort key to `out`. Comparing sort keys bytewise orders the lines by `sort_by`, and
    /// then by their key.
    fn encode_sort_key(&self, line: &[u8], out: &mut Vec<u8>) {
        for range in &self.sort_by {
            let start = out.len();
            let fields = range.extract(line, self.separator);
            if range.is_numeric {
                encode_number(fields, out);
            } else {
                encode_text(fields, out);
            }
            if range.is_reversed {
                invert(&mut out[start..]);
            }
        }
        out.extend_from_slice(self.key(line));
    }
}

/// Appends an encoding of `text` that sorts bytewise like `text` itself, and that is never a prefix of another text's
/// encoding. A zero byte is written as `0 1`, and the terminator is `0 0`.
fn encode_text(text: &[u8], out: &mut Vec<u8>) {
    for &byte in text {
        out.push(byte);
        if byte == 0 {
            out.push(1);
        }
    }
    out.extend_from_slice(&[0, 0]);
}

/// Parses the decimal number at the start of `text`, and appends an encoding of it whose bytewise order is the numeric
/// order. This works for any number of digits. As in `sort -n`, text without a number counts as zero.
fn encode_number(text: &[u8], out: &mut Vec<u8>) {
    const NEGATIVE: u8 = 0;
    const NOT_NEGATIVE: u8 = 1;

    let text = text.trim_ascii_start();
    let unsigned = text.strip_prefix(b"-");
    let (mut whole, rest) = split_digits(unsigned.unwrap_or(text));
    let (mut fraction, _) = split_digits(rest.strip_prefix(b".").unwrap_or_default());
    while let [b'0', rest @ ..] = whole {
        whole = rest;
    }
    while let [rest @ .., b'0'] = fraction {
        fraction = rest;
    }
    let is_negative = unsigned.is_some() && !(whole.is_empty() && fraction.is_empty());

    out.push(if is_negative { NEGATIVE } else { NOT_NEGATIVE });
    let magnitude = out.len();
    out.extend_from_slice(&(whole.len() as u32).to_be_bytes());
    out.extend_from_slice(whole);
    encode_text(fraction, out);
    if is_negative {
        invert(&mut out[magnitude..]);
    }
}

/// Splits `text` after its leading digits.
fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

/// Inverts all bits. This reverses the sort order of encodings, provided that none is a prefix of
/// another.
fn invert(bytes: &mut [u8]) {
    for byte in bytes {
        *byte = !*byte;
    }
}

/// How a line is stored as a record. All processes of a job must use the same layout.
#[derive(Clone, Copy)]
pub(super) enum RecordLayout {
    /// The record's key is the whole line with its line end. This is the layout of
    /// [`Recipe::Commands`](crate::job::Recipe::Commands).
    WholeLine,
    /// The record's key is the line's key, and its value is the rest of the line.
    KeyAndRest,
    /// The record's key is used only for sorting, and its value is the whole line.
    SortKeyAndLine,
}

impl RecordLayout {
    /// Returns the key and the value of the record for `line`, which has no line end. The key may
    /// be built in `scratch`.
    pub(super) fn record<'a>(
        self,
        keys: &KeyFormat,
        line: &'a [u8],
        scratch: &'a mut Vec<u8>,
    ) -> (&'a [u8], &'a [u8]) {
        scratch.clear();
        match self {
            Self::WholeLine => {
                scratch.extend_from_slice(line);
                scratch.push(b'\n');
                (scratch, &[])
            }
            Self::KeyAndRest => line.split_at(keys.key(line).len()),
            Self::SortKeyAndLine => {
                keys.encode_sort_key(line, scratch);
                (scratch, line)
            }
        }
    }

    /// Writes the line that a record holds, with its line end.
    pub(super) fn write_line(self, key: &[u8], value: &[u8], to: &mut dyn Write) -> io::Result<()> {
        let parts: &[&[u8]] = match self {
            Self::WholeLine => &[key],
            Self::KeyAndRest => &[key, value, b"\n"],
            Self::SortKeyAndLine => &[value, b"\n"],
        };
        parts.iter().try_for_each(|part| to.write_all(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(texts: &[&str]) -> Vec<FieldRange> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    /// Checks that the records of `lines` are in strictly ascending order.
    #[track_caller]
    fn assert_order(sort_by: &[&str], lines: &[&str]) {
        let keys = KeyFormat { sort_by: ranges(sort_by), ..KeyFormat::default() };
        let layout = if sort_by.is_empty() {
            RecordLayout::KeyAndRest
        } else {
            RecordLayout::SortKeyAndLine
        };
        let record = |line: &str| {
            let mut scratch = Vec::new();
            let (key, value) = layout.record(&keys, line.as_bytes(), &mut scratch);
            (key.to_vec(), value.to_vec())
        };
        for [a, b] in lines.array_windows() {
            assert!(record(a) < record(b), "{a:?}, {b:?}");
        }
    }

    #[test]
    fn lines_are_sorted_by_key_and_then_by_the_rest() {
        assert_order(&[], &["", "\tv", "k", "k\t", "k\t1", "k\t1\t2", "k\u{1}\t0", "k a", "ka"]);
    }

    #[test]
    fn numbers_are_sorted_by_value() {
        let numbers =
            ["-100", "-9.5", "-9", "-.01", "-0", "0", "x", ".5", "0.51", " 2", "09", "10"];
        assert_order(&["1n"], &numbers);
        assert_order(&["1n"], &["18446744073709551616", "18446744073709551617"]);
    }

    #[test]
    fn each_sort_key_has_its_own_direction() {
        assert_order(&["1,1", "-k2,2nr"], &["a\t10", "a\t9", "a", "a\t-1", "a\0\t99", "b\t11"]);
        assert_order(&["1,1r"], &["b", "ab", "a\0", "a", ""]);
    }

    #[test]
    fn only_the_partition_fields_choose_the_reduce_task() {
        let partition_by = ranges(&["2,3"]);
        let keys = KeyFormat { separator: b'.', partition_by, ..KeyFormat::default() };
        assert_eq!(keys.hash(b"1.2.3.4"), keys.hash(b"9.2.3"));
        assert_ne!(keys.hash(b"1.2.3.4"), keys.hash(b"1.2.4.4"));
        assert_eq!(keys.hash(b"1"), keys.hash(b"2."), "missing fields are empty");
    }

    #[test]
    fn malformed_ranges_are_refused() {
        for text in ["", "0", "2,1", "1.2", "n", "1,2x", "1,2,3"] {
            text.parse::<FieldRange>().expect_err(text);
        }
    }
}
