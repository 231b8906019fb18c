//! Follows a path into a JSON value, without building the value in memory.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

/// The step of a JSON path that selects all elements of an array, as in `jq`.
pub const EACH_ELEMENT: &str = "[]";

/// A path is followed through at most this many nested arrays, so that the stack cannot overflow.
pub(super) const ARRAY_DEPTH_MAX: usize = 128;

/// Calls `on_value` with each value at `path` in `record`. Wherever the path does not exist, `on_value` is called with
/// `None` instead. Returns `true` if an [`EACH_ELEMENT`] step was applied to a value that is neither an array nor
/// `null`.
pub(super) fn follow<'a>(
    record: &'a RawValue,
    path: &[String],
    on_value: &mut impl FnMut(Option<&'a RawValue>),
) -> serde_json::Result<bool> {
    follow_at_depth(record, path, 0, on_value)
}

fn follow_at_depth<'a>(
    mut value: &'a RawValue,
    mut path: &[String],
    array_depth: usize,
    on_value: &mut impl FnMut(Option<&'a RawValue>),
) -> serde_json::Result<bool> {
    if array_depth > ARRAY_DEPTH_MAX {
        return Err(serde_json::Error::custom("arrays are nested too deeply"));
    }

    while let [step, rest @ ..] = path {
        let text = value.get();
        let inner = match text.as_bytes()[0] {
            b'{' => serde_json::Deserializer::from_str(text).deserialize_map(Member(step))?,
            b'[' => {
                let elements: Vec<&RawValue> = serde_json::from_str(text)?;
                let Ok(index) = step.parse::<usize>() else {
                    let path = if step == EACH_ELEMENT { rest } else { path };
                    return elements.into_iter().try_fold(false, |lacks_array, element| {
                        Ok(lacks_array | follow_at_depth(element, path, array_depth + 1, on_value)?)
                    });
                };
                elements.get(index).copied()
            }
            _ => None,
        };

        let Some(inner) = inner else {
            on_value(None);
            return Ok(step == EACH_ELEMENT && text != "null");
        };
        value = inner;
        path = rest;
    }
    on_value(Some(value));
    Ok(false)
}

/// Finds the member of an object that has this name. Of several, the last one counts.
struct Member<'a>(&'a str);

impl<'a> Visitor<'a> for Member<'_> {
    type Value = Option<&'a RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(Name(name)) = map.next_key()? {
            if name == self.0 {
                found = Some(map.next_value()?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

/// The name of a member. It is copied only if it has escapes.
#[derive(serde::Deserialize)]
pub(super) struct Name<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);
