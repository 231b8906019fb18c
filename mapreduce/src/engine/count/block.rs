//! A block of whole records: the unit in which threads read text and find keys.

use super::table::PADDING;

/// How the records of an input are laid out. It is detected from the beginning of the input.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    /// Whether lines end with carriage returns alone.
    pub(super) has_return_ends: bool,
    /// For a CSV table, one layout for each counted column. All of them split the text into the same rows.
    pub(super) csv: Vec<CsvLayout>,
    pub(super) json: JsonFraming,
}

/// The shape of a table of CSV.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CsvLayout {
    /// The column that is counted, from 0.
    pub(super) column: usize,
    pub(super) syntax: CsvSyntax,
    /// The number of fields in the header. A row with more fields causes a warning.
    pub(super) width: usize,
    /// `None` if the table has no header.
    pub(super) header: Option<HeaderMark>,
    /// Whether rows of totals and other rows without data are left out.
    pub(super) is_data_only: bool,
}

/// How the text of a table is cut into fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CsvSyntax {
    /// The byte that separates fields. For a table with a single column this is a line feed, so that no row is split.
    pub(super) delimiter: u8,
    /// Whether blanks around fields are padding, as in `1, Oslo`.
    pub(super) is_padded: bool,
    /// Whether a quote at the beginning of a field opens a quoted field.
    pub(super) has_quotes: bool,
}

/// A fingerprint of a table's header, for recognising the header if it is repeated.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeaderMark {
    pub(super) bytes: usize,
    pub(super) checksum: u32,
    pub(super) names: NamesMark,
}

/// A fingerprint of a header's column names, for recognising them in a different order.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NamesMark {
    /// The start of the counted column's name. Only the first `prefix_bytes` bytes of the array are used.
    pub(super) prefix: [u8; 16],
    pub(super) prefix_bytes: usize,
    /// The checksum of that column's whole name.
    pub(super) checksum: u32,
    /// A Bloom filter of all names.
    pub(super) filter: u128,
}

/// How the records of JSON are separated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum JsonFraming {
    /// Each line is a value.
    #[default]
    Lines,
    /// Values follow each other, and may span lines.
    Values,
    /// The records are the elements of an array, or of several arrays in a row.
    Elements {
        /// Whether the text at this point is between the brackets of such an array.
        is_in_array: bool,
    },
}

/// A record that is invalid, or that may have been misread.
pub(super) struct InputProblem {
    /// The offset of the record in the text that was examined.
    pub(super) at: usize,
    /// The cause, and how to fix it.
    pub(super) why: String,
}

/// The result of a search for keys.
#[derive(Default)]
pub(super) struct Found {
    /// How many offsets were written to the caller's `spans` vector. Each key takes two: its start and its end.
    pub(super) span_numbers: usize,
    /// Records that may have been misread: the first one of each kind.
    pub(super) suspects: Vec<InputProblem>,
    /// The first bad record that was left out, and the number of all such records.
    pub(super) skipped: Option<(InputProblem, u64)>,
}

/// A buffer of complete input records. Most keys are ranges of these records. A key that had to be rewritten, for
/// example to undo escapes, is appended after the records.
#[derive(Default)]
pub(super) struct Block {
    /// The records and the rewritten keys. At least [`PADDING`] bytes follow them.
    pub(super) bytes: Vec<u8>,
    /// The end of the records.
    pub(super) text_end: usize,
    /// The end of the rewritten keys.
    pub(super) end: usize,
    /// The layout at the beginning of the block.
    pub(super) layout: Layout,
    /// The offset of the block in the decoded text of its `Piece`, the part of a file that it was read from.
    pub(super) offset: u64,
}

impl Block {
    /// The records.
    pub(super) fn text(&self) -> &[u8] {
        &self.bytes[..self.text_end]
    }

    /// Appends a rewritten key, and returns its span.
    pub(super) fn add(&mut self, key: &[u8]) -> [u32; 2] {
        let start = self.end;
        self.end += key.len();
        self.make_room(self.end);
        self.bytes[start..self.end].copy_from_slice(key);
        [start as u32, self.end as u32]
    }

    /// Makes room for `bytes` bytes and the padding after them.
    pub(super) fn make_room(&mut self, bytes: usize) {
        const GROWTH_BYTES: usize = 64 << 10;
        if self.bytes.len() < bytes + PADDING {
            self.bytes.resize((bytes + PADDING).next_multiple_of(GROWTH_BYTES), 0);
        }
    }
}
