//! Compares two values field by field, as `Debug` shows them.

/// A field in which two values differ.
pub(crate) struct Field<'a> {
    /// Such as `books.accounts`. It is empty for the whole value.
    pub(crate) path: String,
    pub(crate) found: &'a str,
    pub(crate) expected: &'a str,
}

/// Compares two `Debug` outputs, and returns the fields that differ. It descends into structs and tuples to find the
/// innermost such fields. A collection is compared as a whole.
pub(crate) fn differences<'a>(found: &'a str, expected: &'a str) -> Vec<Field<'a>> {
    if found == expected {
        return Vec::new();
    }
    let Some(((_, found_fields), (_, expected_fields))) = split(found)
        .zip(split(expected))
        .filter(|(one, other)| one.0 == other.0 && one.1.len() == other.1.len())
    else {
        return vec![Field { path: String::new(), found, expected }];
    };

    let mut fields = Vec::new();
    for ((name, found), (_, expected)) in found_fields.into_iter().zip(expected_fields) {
        for Field { path, found, expected } in differences(found, expected) {
            let path = if path.is_empty() { name.clone() } else { format!("{name}.{path}") };
            fields.push(Field { path, found, expected });
        }
    }
    fields
}

/// Parses `Debug` output of the form `Name { a: 1 }` or `Name(1)`. Returns the type's name, and the name and value of
/// each field.
fn split(text: &str) -> Option<(&str, Vec<(String, &str)>)> {
    let (name, body) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_')?);

    if let Some(inside) = body.strip_prefix('(') {
        let values = split_at_commas(inside.strip_suffix(')')?)?.into_iter().enumerate();
        return Some((name, values.map(|(nth, value)| (nth.to_string(), value)).collect()));
    }
    let parts = split_at_commas(body.strip_prefix(" {")?.strip_suffix('}')?)?;
    let fields = parts.into_iter().map(|part| part.split_once(": ").unwrap_or(("..", part)));
    Some((name, fields.map(|(name, value)| (name.to_owned(), value)).collect()))
}

/// Splits at the commas outside brackets and literals. Returns `None` if the brackets do not match.
fn split_at_commas(text: &str) -> Option<Vec<&str>> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    let mut open_quote = None;

    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (open_quote, byte) {
            (Some(_), b'\\') => _ = bytes.next(),
            (Some(quote), _) if byte == quote => open_quote = None,
            (None, b'"' | b'\'') => open_quote = Some(byte),
            (None, b'(' | b'[' | b'{') => depth += 1,
            (None, b')' | b']' | b'}') => depth = depth.checked_sub(1)?,
            (None, b',') if depth == 0 => {
                parts.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(text[start..].trim());
    (depth == 0 && open_quote.is_none()).then_some(parts)
}
