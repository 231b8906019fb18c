//! Looks up a JSON path in records that may use a dotted member name in place of nested objects, or the reverse.
//!
//! Some loggers write `{"http": {"status": 200}}`, and others `{"http.status": 200}`. A log that
//! several programs have written may have both forms, and mixtures of them.

use std::fmt;

use memchr::memmem;
use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::path::{ARRAY_DEPTH_MAX, EACH_ELEMENT, Name};

/// The values at a path, with `None` for each place where the path leads nowhere.
pub(super) type Values<'a> = Vec<Option<&'a RawValue>>;

/// A path whose names are cut at their dots.
pub(super) struct DottedPath<'p> {
    parts: Vec<&'p str>,
    last_name: memmem::Finder<'p>,
}

impl<'p> DottedPath<'p> {
    /// Returns `None` if `path` has only one form.
    pub(super) fn new(path: &'p [String]) -> Option<Self> {
        let parts: Vec<_> = path.iter().flat_map(|step| step.split('.')).collect();
        let is_name = |part: &&str| *part != EACH_ELEMENT && part.parse::<usize>().is_err();
        let last_name = memmem::Finder::new(parts.iter().copied().rfind(is_name)?);
        (parts.len() > 1).then_some(Self { parts, last_name })
    }

    /// Looks up this path in `record`, accepting both dotted and nested names. `exact` is the result of the strict
    /// lookup. Returns the values only if this lookup finds more of them.
    pub(super) fn more_values<'a>(
        &self,
        record: &'a RawValue,
        exact: &Values,
    ) -> Option<Values<'a>> {
        // If the path's last name does not occur in the record's text, skip the second parse. This shortcut is not
        // valid for a record with a backslash, because the name could be written with escapes.
        let text = record.get().as_bytes();
        if self.last_name.find(text).is_none() && memchr::memchr(b'\\', text).is_none() {
            return None;
        }

        let values = follow(record, &self.parts, 0)?;
        (values.iter().flatten().count() > exact.iter().flatten().count()).then_some(values)
    }
}

/// Returns `None` if `parts` lead nowhere in `value`.
fn follow<'a>(value: &'a RawValue, parts: &[&str], array_depth: usize) -> Option<Values<'a>> {
    let [part, rest @ ..] = parts else { return Some(vec![Some(value)]) };
    let text = value.get();

    if text.starts_with('{') {
        let members = serde_json::Deserializer::from_str(text).deserialize_map(Prefixes(parts));
        let mut last_first = members.ok()?.into_iter().rev();
        return last_first.find_map(|(taken, inner)| follow(inner, &parts[taken..], array_depth));
    }
    if !text.starts_with('[') || array_depth > ARRAY_DEPTH_MAX {
        return None;
    }

    let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
    if let Ok(index) = part.parse::<usize>() {
        return follow(elements.get(index)?, rest, array_depth);
    }
    let parts = if *part == EACH_ELEMENT { rest } else { parts };
    let values_in = |element| follow(element, parts, array_depth + 1).unwrap_or_else(|| vec![None]);
    let values: Values = elements.into_iter().flat_map(values_in).collect();
    values.iter().any(Option::is_some).then_some(values)
}

/// A visitor that finds the members of an object whose names match a prefix of the path. For the path parts `a`, `b`,
/// `c`, those names are `a`, `a.b` and `a.b.c`. Each member's value is returned with the number of parts that its name
/// covers.
struct Prefixes<'p>(&'p [&'p str]);

impl<'a> Visitor<'a> for Prefixes<'_> {
    type Value = Vec<(usize, &'a RawValue)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = Vec::new();
        while let Some(Name(name)) = map.next_key()? {
            let mut parts = self.0.iter().copied();
            if name.split('.').all(|part| parts.next() == Some(part)) {
                found.push((self.0.len() - parts.len(), map.next_value()?));
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}
