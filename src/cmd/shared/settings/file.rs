//! Reads the settings of a TOML file, each with its line.

use toml::de::{DeTable, DeValue};

/// One `name = value` of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) line: usize,
    /// The setting's name, in lower case and with hyphens. Inside a TOML table, the table's name is a prefix: `cert` in
    /// `[tls]` becomes `tls-cert`.
    pub(super) name: String,
    /// One value, or the elements of an array.
    pub(super) values: Vec<String>,
}

/// Parses `text`, and returns its entries in line order. An error consists of a line number and a message.
pub(super) fn parse(text: &str) -> Result<Vec<Entry>, (usize, String)> {
    let line_at = |offset: usize| text.bytes().take(offset).filter(|&it| it == b'\n').count() + 1;

    if let Some(index) = text.lines().position(has_prefixed_mode) {
        let why = "unix-socket-mode takes three octal digits from 600 to 777, without a prefix or a leading zero; \
             write, for example, unix-socket-mode = 660";
        return Err((index + 1, why.to_owned()));
    }

    let table = DeTable::parse(text).map_err(|error| {
        let line = line_at(error.span().map_or(0, |span| span.start));
        let form =
            r#"write each setting once, with text in straight quotes: dir = "/var/lib/oarlock""#;
        (line, format!("{}; {form}", error.message().trim()))
    })?;

    let mut entries = Vec::new();
    collect(table.get_ref(), "", &line_at, &mut entries)?;
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

/// Whether `line` gives the mode of the Unix socket as `0o660` or `0660`. This is checked before parsing, because TOML
/// converts the first form to 432, and rejects the second as a syntax error.
fn has_prefixed_mode(line: &str) -> bool {
    line.split_once('=').is_some_and(|(key, value)| {
        setting_name(key.trim()) == "unix-socket-mode" && value.trim_start().starts_with('0')
    })
}

fn setting_name(key: &str) -> String {
    key.trim_start_matches('-').to_lowercase().replace('_', "-")
}

fn collect(
    table: &DeTable<'_>,
    prefix: &str,
    line_at: &dyn Fn(usize) -> usize,
    entries: &mut Vec<Entry>,
) -> Result<(), (usize, String)> {
    for (key, value) in table {
        let line = line_at(key.span().start);
        let key = setting_name(key.get_ref());
        let name = format!("{prefix}{key}");
        let values = match value.get_ref() {
            DeValue::Table(inner) => {
                collect(inner, &format!("{name}-"), line_at, entries)?;
                continue;
            }
            DeValue::Array(elements) => elements.iter().map(|it| word_of(it.get_ref())).collect(),
            single => word_of(single).map(|word| vec![word]),
        };
        let wrong = || (line, format!("{name} takes text in quotes, a number, true or false"));
        let values = values.ok_or_else(wrong)?;
        entries.push(Entry { line, name, values });
    }
    Ok(())
}

/// Formats the value as a command-line argument.
fn word_of(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            Some(i128::from_str_radix(number.as_str(), number.radix()).ok()?.to_string())
        }
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(truth) => Some(truth.to_string()),
        _ => None,
    }
}
