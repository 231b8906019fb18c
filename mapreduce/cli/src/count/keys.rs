//! The options of `oarlock mr count` that say what is counted.

use std::num::NonZeroUsize;

use anyhow::{bail, ensure};
use oarlock_mapreduce::engine::count::{Column, EACH_ELEMENT, Keys};

#[derive(clap::Args)]
pub(super) struct KeyArgs {
    /// Count whole lines
    #[arg(long, group = "keys")]
    lines: bool,
    /// Count field N of each line, from 1; blanks separate fields, unless there is a --delimiter
    #[arg(long, value_name = "N", group = "keys", value_parser = field_number)]
    field: Option<NonZeroUsize>,
    /// Count a column of CSV or TSV, by its name in the header or else by its number, from 1;
    /// `a,b` or a repeated --csv counts several columns together
    #[arg(long, value_name = "COLUMN", group = "keys")]
    csv: Vec<String>,
    /// Count a value of JSON lines or of a JSON array, such as `user.name`, `tags[0]` or `tags[]`;
    /// a name with a dot is written as in `/user.name/x`
    #[arg(long, value_name = "PATH", group = "keys")]
    json: Option<String>,
    /// The character between fields (`\t` is a tab) [default for --csv: found in the first rows]
    #[arg(long, short, value_name = "CHAR", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// With --csv NUMBER: the table has a header, which is not counted
    #[arg(long, requires = "csv")]
    header: bool,
    /// With --csv NUMBER: the table has no header, even if its first row contains that number
    #[arg(long, requires = "csv", conflicts_with = "header")]
    no_header: bool,
}

impl KeyArgs {
    pub(super) fn keys(&self) -> anyhow::Result<Keys> {
        let delimiter = self.delimiter;
        if delimiter.is_some() && self.field.is_none() && self.csv.is_empty() {
            bail!("--delimiter requires --field or --csv");
        }

        Ok(if self.lines {
            Keys::Lines
        } else if let Some(number) = self.field {
            Keys::Field { number: number.get(), delimiter }
        } else if !self.csv.is_empty() {
            Keys::Csv { column: self.columns()?, delimiter }
        } else if let Some(path) = &self.json {
            Keys::Json { path: json_path(path) }
        } else {
            Keys::Words
        })
    }

    /// Parses the `--json` path with its brackets taken literally, so that `t[0]` is a member's name instead of an
    /// array element. Returns `None` if this gives the same steps as the normal parse.
    pub(super) fn literal_json_path(&self) -> Option<Vec<String>> {
        let text = self.json.as_deref().filter(|text| !text.starts_with('/'))?;
        let steps: Vec<_> = dotted_parts(text).map(str::to_owned).collect();
        (steps != json_path(text)).then_some(steps)
    }

    fn columns(&self) -> anyhow::Result<Column> {
        let (texts, name): (Vec<&str>, _) = match &self.csv[..] {
            [list] if list.contains(',') && list.split(',').all(|it| !it.trim().is_empty()) => {
                (list.split(',').map(str::trim).collect(), (!self.no_header).then(|| list.clone()))
            }
            [text] => return self.column(text, self.header),
            texts => (texts.iter().map(String::as_str).collect(), None),
        };

        let has_header = self.header || texts.iter().any(|text| text.parse::<usize>().is_err());
        let columns = texts.iter().map(|text| self.column(text, has_header));
        Ok(Column::Several { columns: columns.collect::<Result<_, _>>()?, name })
    }

    fn column(&self, text: &str, has_header: bool) -> anyhow::Result<Column> {
        let Ok(number) = text.parse() else {
            ensure!(!self.no_header, "with --no-header, --csv takes the number of a column");
            return Ok(Column::Name(text.to_owned()));
        };

        Ok(if self.no_header {
            Column::Number(number)
        } else {
            Column::NameOrNumber { digits: text.to_owned(), has_header }
        })
    }
}

/// Parses a JSON path into its steps. Three notations are accepted: `a.0.b`, `.a[0].b` as in `jq`, and the JSON pointer
/// `/a/0/b`.
fn json_path(text: &str) -> Vec<String> {
    if let Some(pointer) = text.strip_prefix('/') {
        return pointer.split('/').map(|name| name.replace("~1", "/").replace("~0", "~")).collect();
    }

    let mut steps = Vec::new();
    for part in dotted_parts(text) {
        let (name, subscripts) = split_subscripts(part);
        if !name.is_empty() || subscripts.is_empty() {
            steps.push(name.to_owned());
        }
        steps.extend(subscripts.into_iter().map(str::to_owned));
    }

    // Drop a leading `[]` that is followed by a name. It is redundant, because a name that is applied to an array is
    // looked up in each element anyway. Without it, a file that is one large array can be read element by element, in
    // little memory.
    if let [first, second, ..] = &steps[..]
        && first == EACH_ELEMENT
        && second != EACH_ELEMENT
        && second.parse::<usize>().is_err()
    {
        steps.remove(0);
    }
    steps
}

/// The parts of `a.b` or of `.a.b`.
fn dotted_parts(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim_prefix('.');
    text.split('.').filter(move |_| !text.is_empty())
}

/// Splits `tags[0][]` into its name and the steps `0` and `[]`. Other brackets are part of the
/// name.
fn split_subscripts(mut part: &str) -> (&str, Vec<&str>) {
    let mut subscripts = Vec::new();
    while let Some((name, index)) = part.strip_suffix(']').and_then(|part| part.rsplit_once('[')) {
        if !index.bytes().all(|byte| byte.is_ascii_digit()) {
            break;
        }
        subscripts.insert(0, if index.is_empty() { EACH_ELEMENT } else { index });
        part = name;
    }
    (part, subscripts)
}

fn field_number(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse()
        .map_err(|_| "fields count from 1; --csv takes the name of a column, and several columns")
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        [byte] if byte.is_ascii() && !b"\n\"".contains(byte) => Ok(*byte),
        b"\\t" => Ok(b'\t'),
        _ => Err("expected one ASCII character, such as `;` or `\\t`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_paths_are_written_with_dots_with_brackets_or_as_pointers() {
        assert_eq!(json_path("a.0.b"), ["a", "0", "b"]);
        assert_eq!(json_path(".a[0].b"), ["a", "0", "b"]);
        assert_eq!(json_path(".a[][1]"), ["a", "[]", "1"]);
        assert_eq!(json_path(".[].a"), ["a"]);
        assert_eq!(json_path("size[cm]"), ["size[cm]"]);
        assert_eq!(json_path("/a.b/c~1d"), ["a.b", "c/d"]);
        assert!(json_path(".").is_empty());
    }

    #[test]
    fn a_delimiter_is_one_character() {
        assert_eq!([delimiter(";"), delimiter("\\t"), delimiter("\t")], [Ok(b';'), Ok(9), Ok(9)]);
        for wrong in ["", "ab", "é", "\"", "\n"] {
            assert!(delimiter(wrong).is_err(), "{wrong}");
        }
    }
}
