//! Finds a value of each JSON record, as `jq -r` writes it.
//!
//! `records` splits the text into records, and `path` follows the path inside one record. `dotted` handles records that
//! have a member named `a.b` where the path expects a member `b` inside `a`, or the reverse.

mod dotted;
mod path;
mod records;

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use self::dotted::{DottedPath, Values};
pub use self::path::EACH_ELEMENT;
use self::records::Records;
pub(super) use self::records::{framing, last_end};
use super::lines::excerpt;
use crate::engine::count::block::{Block, Found, InputProblem, JsonFraming};
use crate::engine::count::reading::Reading;
use crate::engine::spelling::is_same_name;

/// The key of a record that lacks the value.
const NULL: &str = "null";

const NO_ARRAY: &str = "the path has `[]` where this record has no array; such values were counted \
                        as `null`";

const OTHER_NESTING: &str = "this record has a dotted name where the path has nested ones, or the \
                             reverse; such values were counted as `null`, and --merge-dotted \
                             counts both forms";

/// When a record lacks the value, it is searched for a differently spelled name, such as `User` for `user`, in order to
/// warn about it. This is the maximum number of such searches per block. Records longer than
/// `SEARCHED_RECORD_BYTES_MAX` are not searched.
const SEARCHED_RECORDS_MAX: usize = 4;
const SEARCHED_RECORD_BYTES_MAX: usize = 16 << 10;

/// Appends the span of the value at `path` in each record of `block`.
pub(super) fn find(
    block: &mut Block,
    path: &[String],
    reading: &Reading,
    spans: &mut Vec<u32>,
) -> Result<Found, InputProblem> {
    let text = block.text();
    let framing = block.layout.json;
    let mut search = Search::new(path, reading);
    // The keys that differ from their text, each with the index of its span.
    let mut rewritten = Vec::new();
    let mut skipped = None;

    for record in Records::new(text, framing) {
        let before = (spans.len(), rewritten.len());
        let added = search.values(&text[record.clone()], record.start).and_then(|values| {
            for value in values {
                let key = value.map_or(Ok(Cow::Borrowed(NULL)), |value| key_of(value, framing))?;
                let start = key.as_ptr().addr().wrapping_sub(text.as_ptr().addr());
                if start < text.len() {
                    spans.extend_from_slice(&[start as u32, (start + key.len()) as u32]);
                } else {
                    rewritten.push((spans.len(), key.into_owned()));
                    spans.extend_from_slice(&[0, 0]);
                }
            }
            Ok(())
        });
        let Err(error) = added else { continue };

        let problem = || problem(text, record.start, &error);
        if !records::can_skip(&text[record.clone()], framing) {
            return Err(problem());
        }
        if !reading.skips_bad_records {
            let InputProblem { at, why } = problem();
            let why = format!("{why}; --skip-bad-records counts the other records");
            return Err(InputProblem { at, why });
        }
        spans.truncate(before.0);
        rewritten.truncate(before.1);
        skipped.get_or_insert_with(|| (problem(), 0)).1 += 1;
    }

    let suspects = search.suspects;
    for (index, key) in rewritten {
        spans[index..index + 2].copy_from_slice(&block.add(key.as_bytes()));
    }
    Ok(Found { span_numbers: spans.len(), suspects, skipped })
}

/// Looks up a path in the records of one block. It also collects warnings about records that lack the value, but seem
/// to have it under a dotted or differently spelled name.
struct Search<'a> {
    path: &'a [String],
    /// Finds the value under dotted names. `None` if the path has no dotted form, or if the warning about dotted names
    /// has already been recorded.
    dotted: Option<DottedPath<'a>>,
    merges_dotted_names: bool,
    /// The values of the latest record.
    values: Values<'a>,
    /// The number of records that were searched for a misspelt name.
    searched_records: usize,
    /// The first record for each warning.
    suspects: Vec<InputProblem>,
}

impl<'a> Search<'a> {
    fn new(path: &'a [String], reading: &Reading) -> Self {
        Self {
            path,
            dotted: DottedPath::new(path),
            merges_dotted_names: reading.merges_dotted_names,
            values: Vec::new(),
            searched_records: 0,
            suspects: Vec::new(),
        }
    }

    /// Returns the values at the path in the record `text`. `at` is the record's offset in the block, for warnings.
    fn values(&mut self, text: &'a [u8], at: usize) -> serde_json::Result<&Values<'a>> {
        self.values.clear();
        let record = serde_json::from_slice(text)?;
        let lacks_array = path::follow(record, self.path, &mut |value| self.values.push(value))?;
        if self.values.iter().all(Option::is_some) {
            return Ok(&self.values);
        }

        match self.dotted.as_ref().and_then(|dotted| dotted.more_values(record, &self.values)) {
            Some(values) if self.merges_dotted_names => self.values = values,
            Some(_) => {
                self.warn(at, OTHER_NESTING);
                self.dotted = None;
            }
            None if lacks_array => self.warn(at, NO_ARRAY),
            None if self.searched_records < SEARCHED_RECORDS_MAX => {
                self.searched_records += 1;
                if let Some(why) = misspelling(text, self.path) {
                    self.warn(at, &why);
                }
            }
            None => {}
        }
        Ok(&self.values)
    }

    fn warn(&mut self, at: usize, why: &str) {
        if !self.suspects.iter().any(|old| old.why == why) {
            self.suspects.push(InputProblem { at, why: why.to_owned() });
        }
    }
}

/// The warning about `record` if it lacks a name of `path`, but has another spelling of that name.
fn misspelling(record: &[u8], path: &[String]) -> Option<String> {
    if record.len() > SEARCHED_RECORD_BYTES_MAX {
        return None;
    }
    let record: Value = serde_json::from_slice(record).ok()?;

    let mut value = &record;
    for step in path {
        let members = value.as_object()?;
        let Some(inner) = members.get(step) else {
            let other = members.keys().find(|name| is_same_name(name, step))?;
            return Some(format!(
                "this record has the name {other:?} in place of {step:?}, and was counted as `null`"
            ));
        };
        value = inner;
    }
    None
}

/// Whether a record of `block` has a value at `path`, even if that value is `null`.
pub(super) fn has_match(block: &Block, path: &[String], reading: &Reading) -> bool {
    let text = block.text();
    let mut search = Search::new(path, reading);
    Records::new(text, block.layout.json).any(|record| {
        // An empty array along the path yields no values, and counts as a match.
        let values = search.values(&text[record.clone()], record.start);
        values.is_ok_and(|values| values.is_empty() || values.iter().any(Option::is_some))
    })
}

/// The error to report if no record has a value at `path`, or `None` if `block` has no valid
/// records.
pub(super) fn mismatch(block: &Block, path: &[String]) -> Option<String> {
    let text = block.text();
    let mut all_records = Records::new(text, block.layout.json).map(|record| &text[record]);
    let record = all_records.find(|record| records::is_json(record))?;
    let steps = path;
    let path = path.join(".");

    let names: BTreeMap<String, &RawValue> = serde_json::from_slice(record).unwrap_or_default();
    let has_value_inside = |value: &RawValue| {
        let mut has_value = false;
        let mut note = |found: Option<&RawValue>| has_value |= found.is_some();
        path::follow(value, steps, &mut note).is_ok() && has_value
    };

    let hint = if let Some((outer, _)) = names.iter().find(|(_, value)| has_value_inside(value)) {
        format!("try --json {outer}.{path}")
    } else if names.contains_key(&path) {
        format!("a name with a dot or a bracket is written as `/{path}`")
    } else if path.split(',').all(|name| names.contains_key(name)) {
        let members = path.replace(',', ",.");
        format!("--json takes one path, and `jq -c '[.{members}]'` joins several for --lines")
    } else if names.is_empty() {
        format!("one record is `{}`", excerpt(record))
    } else {
        let names = names.into_keys().collect::<Vec<_>>().join(", ");
        format!("one record has the names `{}`", excerpt(names.as_bytes()))
    };
    Some(format!("no JSON record has a value at `{path}`; {hint}"))
}

/// A string without its quotes and escapes, or the text of any other value.
fn key_of(value: &RawValue, framing: JsonFraming) -> serde_json::Result<Cow<'_, str>> {
    let text = value.get();
    match text.as_bytes()[0] {
        b'"' if text.contains('\\') => serde_json::from_str(text).map(Cow::Owned),
        b'"' => Ok(Cow::Borrowed(&text[1..text.len() - 1])),
        b'[' | b'{' if framing != JsonFraming::Lines => Ok(Cow::Owned(compact(text))),
        _ => Ok(Cow::Borrowed(text)),
    }
}

/// `json` without the whitespace between its tokens, so that indentation does not affect the key.
fn compact(json: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_kept = |&character: &char| {
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

/// Returns the position and the message for an error in the record that begins at `record_start`.
fn problem(text: &[u8], record_start: usize, error: &serde_json::Error) -> InputProblem {
    if error.is_eof() {
        let why = "the JSON value does not end on its line; `jq -c .` writes each on one line";
        return InputProblem { at: record_start, why: why.to_owned() };
    }

    // The error counts lines and columns from the beginning of the record.
    let mut line_feeds = memchr::memchr_iter(b'\n', &text[record_start..]);
    let line_feed = error.line().checked_sub(2).and_then(|nth| line_feeds.nth(nth));
    let line_start = record_start + line_feed.map_or(0, |at| at + 1);
    let line = text[line_start..].split(|&byte| byte == b'\n').next().unwrap_or_default();

    let message = error.to_string();
    let cause = message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause);
    let why =
        format!("it is not JSON: {cause} at character {} of `{}`", error.column(), excerpt(line));
    InputProblem { at: line_start, why }
}
