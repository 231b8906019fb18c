//! The kinds of keys that can be counted, and how each kind is found in a block of text.
//!
//! A key is given as a *span*: the offsets of its beginning and its end in the block.

mod csv;
mod fields;
mod json;
mod lines;
pub(crate) mod words;

pub use self::csv::Column;
pub use self::json::EACH_ELEMENT;
use super::block::{Block, Found, InputProblem, JsonFraming, Layout};
use super::reading::Reading;
use crate::engine::input::line_ends;

const MOSTLY_LINE_FEEDS: &str = "carriage returns inside its lines were kept as part of the lines; \
                                 `tr '\\r' '\\n'` turns them into line ends";
const MOSTLY_RETURNS: &str = "it has both lone carriage returns and line feeds; \
                              both were read as line ends";

/// What is counted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Keys {
    /// Words: runs of letters of any alphabet, with the combining marks that follow a letter.
    Words,
    /// Whole lines.
    Lines,
    /// A field of each line. As in `awk`, a line that lacks the field has an empty one. It is an
    /// error if all lines lack it.
    Field {
        /// The number of the field, from 1.
        number: usize,
        /// The byte between two fields. `None` stands for any run of blanks and tabs.
        delimiter: Option<u8>,
    },
    /// A column of CSV, or several. Quoted fields may hold delimiters, line ends and doubled quotes.
    Csv {
        /// The column.
        column: Column,
        /// The byte that separates fields. With `None`, it is detected from the first rows of each file, as one of
        /// comma, semicolon, tab and `|`. If the detection is inconclusive, a comma is assumed.
        delimiter: Option<u8>,
    },
    /// One value from each JSON record. Depending on the file, a record is a line, one of a sequence of values, or an
    /// element of a top-level array. As in `jq`, a record that lacks the value counts as `null`. It is an error if all
    /// records lack it.
    Json {
        /// The steps to the value. In an array, a number selects one element, [`EACH_ELEMENT`]
        /// selects all, and a name is looked up in each element.
        path: Vec<String>,
    },
}

/// What was detected from the beginning of a file.
#[derive(Default)]
pub(super) struct Head {
    pub(super) layout: Layout,
    /// The offset of the first record, after any titles and the header.
    pub(super) records_start: usize,
    /// The cells that a repeated header of a table would give.
    pub(super) column_names: Option<Vec<String>>,
    pub(super) warnings: Vec<String>,
}

impl Keys {
    /// Whether every line feed ends a record in a file that begins with `head`.
    pub(super) fn end_at_line_feeds(&self, head: &[u8]) -> bool {
        match self {
            Self::Words => true,
            Self::Lines | Self::Field { .. } => !line_ends::mostly_returns(head),
            Self::Csv { .. } => false,
            Self::Json { path } => json::framing(head, path) == JsonFraming::Lines,
        }
    }

    /// Converts the carriage returns in `text` that end a record into line feeds. `layout` is `None` if the start of
    /// the file has not been examined yet. Returns a warning if the file mixes different line ends.
    pub(super) fn convert_line_ends(
        &self,
        text: &mut [u8],
        layout: Option<&Layout>,
        reading: &Reading,
    ) -> Option<&'static str> {
        match (self, layout) {
            (Self::Csv { delimiter, .. }, _) => {
                csv::replace_lone_returns(text, *delimiter, reading.has_quotes != Some(false));
                None
            }
            (Self::Lines | Self::Field { .. }, Some(layout)) if layout.has_return_ends => {
                line_ends::replace_lone_returns(text);
                None
            }
            (Self::Lines | Self::Field { .. }, Some(_)) => {
                line_ends::has_lone_return(text).then_some(MOSTLY_LINE_FEEDS)
            }
            _ => None,
        }
    }

    /// Detects a file's layout, such as its line ends, delimiter and header, from `text`, the start of the file. May
    /// convert the line ends in `text`. Returns `None` if more text is needed.
    pub(super) fn read_head(
        &self,
        text: &mut [u8],
        reading: &Reading,
    ) -> Result<Option<Head>, InputProblem> {
        let mut head = Head::default();
        match self {
            Self::Words => {}
            Self::Lines | Self::Field { .. } => {
                head.layout.has_return_ends = line_ends::mostly_returns(text);
                if head.layout.has_return_ends && text.trim_ascii_end().contains(&b'\n') {
                    head.warnings.push(MOSTLY_RETURNS.to_owned());
                }
                let warning = self.convert_line_ends(text, Some(&head.layout), reading);
                head.warnings.extend(warning.map(str::to_owned));

                if let Self::Field { number, delimiter: None } = self {
                    head.warnings.extend(fields::warn_of_table(text, *number));
                    head.warnings.extend(fields::warn_of_no_break_spaces(text, *number));
                }
            }
            Self::Csv { column, delimiter } => {
                let Some(table) = csv::find_table(text, column, *delimiter, reading)? else {
                    return Ok(None);
                };
                head.layout.csv = table.layouts;
                head.records_start = table.rows_start;
                head.column_names = table.column_names;
                head.warnings = table.warnings;
            }
            Self::Json { path } => head.layout.json = json::framing(text, path),
        }
        Ok(Some(head))
    }

    /// Where the last whole record of `text` ends. Advances `layout` to that point.
    pub(super) fn last_end(&self, text: &[u8], layout: &mut Layout) -> Option<usize> {
        match self {
            Self::Words => words::last_end(text),
            Self::Lines | Self::Field { .. } => lines::last_end(text),
            Self::Csv { .. } => csv::last_end(text, layout.csv[0].syntax),
            Self::Json { .. } => json::last_end(text, &mut layout.json),
        }
    }

    /// The error for an input that ends inside a record.
    pub(super) fn unfinished_record(&self) -> &'static str {
        match self {
            Self::Json { .. } => "the JSON value that begins here never ends",
            _ => {
                "a quote is opened here and never closed; \
                 --no-quotes treats quotes as ordinary text"
            }
        }
    }

    /// The error to report if the input ends after a complete record with this `layout`, or `None`
    /// if it may end there.
    pub(super) fn unfinished_at_end(layout: &Layout) -> Option<&'static str> {
        let is_in_array = layout.json == JsonFraming::Elements { is_in_array: true };
        is_in_array.then_some("the JSON array is never closed; the file may be cut off")
    }

    /// Finds the keys of `block`, and writes their spans to the front of `spans`. A row of a
    /// table gives one span for each counted column.
    pub(super) fn find(
        &self,
        block: &mut Block,
        reading: &Reading,
        spans: &mut Vec<u32>,
    ) -> Result<Found, InputProblem> {
        // For words, keep the vector's old contents. `words::find` overwrites them in place, which is faster than
        // pushing new elements.
        if *self != Self::Words {
            spans.clear();
        }

        let mut found = Found::default();
        match self {
            Self::Words => {
                return Ok(Found { span_numbers: words::find(block.text(), spans), ..found });
            }
            Self::Lines => lines::find(block.text(), spans),
            Self::Field { number, delimiter } => {
                fields::find(block.text(), *number, *delimiter, spans);
            }
            Self::Csv { .. } => found.suspects = csv::find(block, reading, spans),
            Self::Json { path } => found = json::find(block, path, reading, spans)?,
        }
        Ok(Found { span_numbers: spans.len(), ..found })
    }

    /// Whether a record of `block` has the field or the path that is counted.
    pub(super) fn has_match(&self, block: &Block, reading: &Reading) -> bool {
        match self {
            Self::Field { number, delimiter } => {
                fields::has_match(block.text(), *number, *delimiter)
            }
            Self::Json { path } => json::has_match(block, path, reading),
            _ => true,
        }
    }

    /// Explains why `block` has no match, with one of its records as an example. Returns `None` if
    /// the block has no records.
    pub(super) fn mismatch(&self, block: &Block) -> Option<String> {
        match self {
            Self::Field { number, .. } => fields::mismatch(block.text(), *number),
            Self::Json { path } => json::mismatch(block, path),
            _ => None,
        }
    }
}
