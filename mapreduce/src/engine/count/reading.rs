//! The options that control how a count reads its input.

use crate::engine::input::Encoding;
use crate::engine::spelling::Difference;

/// How the input is read. The default reads UTF-8, drops the padding of a table such as
/// `1, Oslo`, and otherwise counts every key as it is.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent of each other")]
pub struct Reading {
    /// The encoding of files that have no byte-order mark.
    pub encoding: Encoding,
    /// Keys that differ only in these ways are counted as one.
    pub ignored: Vec<Difference>,
    /// Whether keys that are empty or white space are left out.
    pub skips_empty: bool,
    /// Whether the rows of CSV that hold no data are left out: totals, units, ruled lines and
    /// repeated headers.
    pub is_data_only: bool,
    /// In a table that is padded with blanks, such as `1, Oslo`, whether those blanks are kept as part of the keys. If
    /// they are, a quoted value that follows a blank also keeps its quotes.
    pub keeps_padding: bool,
    /// Whether a quote at the beginning of a CSV field opens a quoted field. `None` means yes, but
    /// with a warning if a quoted field seems to contain rows of the table.
    pub has_quotes: Option<bool>,
    /// Whether records that are not JSON, and a last record of JSON or CSV that never ends, are
    /// left out with a warning. Otherwise they are errors.
    pub skips_bad_records: bool,
    /// Whether `{"a.b": 1}` and `{"a": {"b": 1}}` have the same member.
    pub merges_dotted_names: bool,
    /// An alternative interpretation of the JSON path, in which brackets are part of the names.
    ///
    /// Its values are counted, with a warning, if no record has the path of
    /// [`Options::keys`](super::Options::keys).
    pub literal_json_path: Option<Vec<String>>,
}
