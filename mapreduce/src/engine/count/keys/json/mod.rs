//! Finds a value of each JSON record, as `jq -r` writes it.
//!
//! `records` cuts the text into records, and `path` follows the path inside one record.

mod path;
mod records;

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

pub use self::path::EACH_ELEMENT;
use self::records::Records;
pub(super) use self::records::{framing, last_end};
use super::lines::excerpt;
use crate::engine::count::block::{Block, Flaw, JsonFraming};
use crate::engine::spelling::is_same_name;

/// The key of a record that lacks the value.
const NULL: &str = "null";

const NO_ARRAY: &str = "the path has `[]` where this record has no array; such values were counted \
                        as `null`";

/// In each block, this many records that lack the value are searched for another spelling of its
/// name, unless they are longer than this.
const SEARCHED_RECORDS_MAX: usize = 4;
const SEARCHED_RECORD_BYTES_MAX: usize = 16 << 10;

/// Appends the span of the value at `path` in each record of `block`. Returns the first record that
/// has another value where the path expects an array, or spells a name of the path differently.
pub(super) fn find(
    block: &mut Block,
    path: &[String],
    spans: &mut Vec<u32>,
) -> Result<Option<Flaw>, Flaw> {
    let text = block.text();
    let framing = block.layout.json;
    // The keys that differ from their text, each with the index of its span.
    let mut rewritten = Vec::new();
    let mut suspect = None;
    let mut searched_records = 0;

    for record in Records::new(text, framing) {
        let mut has_gap = false;
        let mut add = |value: Option<&RawValue>| {
            has_gap |= value.is_none();
            let key = value.map_or(Ok(Cow::Borrowed(NULL)), |value| key_of(value, framing))?;
            let start = key.as_ptr().addr().wrapping_sub(text.as_ptr().addr());
            if start < text.len() {
                spans.extend_from_slice(&[start as u32, (start + key.len()) as u32]);
            } else {
                rewritten.push((spans.len(), key.into_owned()));
                spans.extend_from_slice(&[0, 0]);
            }
            Ok(())
        };
        let value = serde_json::from_slice(&text[record.clone()]);
        let followed = value.and_then(|value| path::follow(value, path, &mut add));
        let lacks_array = followed.map_err(|error| flaw(text, record.start, &error))?;
        if lacks_array {
            suspect.get_or_insert_with(|| Flaw { at: record.start, why: NO_ARRAY.to_owned() });
        }
        if has_gap && searched_records < SEARCHED_RECORDS_MAX && suspect.is_none() {
            searched_records += 1;
            suspect =
                misspelling(&text[record.clone()], path).map(|why| Flaw { at: record.start, why });
        }
    }

    for (index, key) in rewritten {
        spans[index..index + 2].copy_from_slice(&block.add(key.as_bytes()));
    }
    Ok(suspect)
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
pub(super) fn has_match(block: &Block, path: &[String]) -> bool {
    let text = block.text();
    Records::new(text, block.layout.json).any(|record| {
        let mut has_value = false;
        let mut has_gap = false;
        let mut note = |value: Option<&RawValue>| {
            *(if value.is_some() { &mut has_value } else { &mut has_gap }) = true;
            Ok(())
        };
        let value = serde_json::from_slice(&text[record]);
        let is_sound = value.and_then(|value| path::follow(value, path, &mut note)).is_ok();
        // An empty array on the way gives neither a value nor a gap.
        is_sound && (has_value || !has_gap)
    })
}

/// The error if no record has a value at `path`, or `None` if `block` has no records.
pub(super) fn mismatch(block: &Block, path: &[String]) -> Option<String> {
    let record = &block.text()[Records::new(block.text(), block.layout.json).next()?];
    let steps = path;
    let path = path.join(".");

    let names: BTreeMap<String, &RawValue> = serde_json::from_slice(record).unwrap_or_default();
    let has_value_inside = |value: &RawValue| {
        let mut has_value = false;
        let mut note = |found: Option<&RawValue>| {
            has_value |= found.is_some();
            Ok(())
        };
        path::follow(value, steps, &mut note).is_ok() && has_value
    };

    let hint = if let Some((outer, _)) = names.iter().find(|(_, value)| has_value_inside(value)) {
        format!("try --json {outer}.{path}")
    } else if names.contains_key(&path) {
        format!("a name with a dot or a bracket is written as `/{path}`")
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

/// `json` without the white space between its tokens, so that indentation makes no other key.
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

/// Places and words an error in the record that begins at `record_start`.
fn flaw(text: &[u8], record_start: usize, error: &serde_json::Error) -> Flaw {
    if error.is_eof() {
        let why = "the JSON value does not end on its line; `jq -c .` writes each on one line";
        return Flaw { at: record_start, why: why.to_owned() };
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
    Flaw { at: line_start, why }
}
