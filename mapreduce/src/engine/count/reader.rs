//! Cuts the decoded text of a piece into blocks of whole records.

use std::sync::Arc;

use super::block::{Block, InputProblem, Layout};
use super::keys::Keys;
use super::reading::Reading;
use crate::engine::Error;
use crate::engine::input::line_ends::LineCounter;
use crate::engine::input::{Decoded, Encoding, InputFile, Piece, Warning};

/// A piece of an input, with all that is needed to read it again.
pub(super) struct Source {
    pub(super) piece: Piece,
    encoding: Encoding,
}

/// Reads a piece block by block.
pub(super) struct BlockReader {
    pub(super) source: Arc<Source>,
    text: Decoded,
    /// `None` until the head of the file has been read.
    layout: Option<Layout>,
    /// The incomplete record that followed the previous block.
    rest: Vec<u8>,
    /// The offset of `rest` in the decoded text.
    offset: u64,
    /// The bytes of the file that were reported as read.
    taken: u64,
    /// The cells that a repeated header of a table would give.
    pub(super) column_names: Option<Vec<String>>,
    warnings: Vec<Warning>,
}

impl BlockReader {
    pub(super) fn open(piece: Piece, reading: &Reading) -> Result<Self, Error> {
        let encoding = reading.encoding;
        let text = Decoded::open(&piece, encoding)?;
        // A piece in the middle of a file has no head from which to detect the layout. It needs none, because only
        // files with the default layout are cut into pieces.
        let layout = (piece.start > 0).then(Layout::default);
        let source = Arc::new(Source { piece, encoding });
        Ok(Self {
            source,
            text,
            layout,
            rest: Vec::new(),
            offset: 0,
            taken: 0,
            column_names: None,
            warnings: Vec::new(),
        })
    }

    /// Whether `file` may be cut at any line feed, judging by its head.
    pub(super) fn may_cut(
        file: &InputFile,
        keys: &Keys,
        encoding: Encoding,
    ) -> Result<bool, Error> {
        let mut text = Decoded::open(&file.whole(), encoding)?;
        let mut head = Vec::new();
        let end = text.append(&mut head, 0)?;
        Ok(text.may_be_cut() && keys.end_at_line_feeds(&head[..end]))
    }

    /// The number of bytes read from the file since the previous call.
    pub(super) fn newly_taken(&mut self) -> u64 {
        let before = std::mem::replace(&mut self.taken, self.text.taken());
        self.taken - before
    }

    /// The warnings about the piece, after its last block.
    pub(super) fn into_warnings(mut self) -> Vec<Warning> {
        let mut warnings = self.text.take_warnings();
        warnings.append(&mut self.warnings);
        warnings
    }

    /// Fills `block` with the next records, and returns `false` if there are none. A record that
    /// is longer than `record_bytes_max` is an error.
    pub(super) fn read(
        &mut self,
        block: &mut Block,
        keys: &Keys,
        reading: &Reading,
        record_bytes_max: usize,
    ) -> Result<bool, Error> {
        let mut filled = self.rest.len();
        block.make_room(filled);
        block.bytes[..filled].copy_from_slice(&self.rest);
        self.rest.clear();

        let mut wanted = filled + 1;
        let end = loop {
            filled = self.fill(block, filled, wanted)?;
            if filled == 0 {
                if let Some(why) = self.layout.as_ref().and_then(Keys::unfinished_at_end) {
                    self.end_early(self.offset.saturating_sub(1), why, &[], reading)?;
                }
                return Ok(false);
            }

            if let Some(end) = self.find_records(block, &mut filled, keys, reading)? {
                break end;
            }
            if self.text.is_exhausted() {
                let rest = &block.bytes[..filled];
                self.end_early(self.offset, keys.unfinished_record(), rest, reading)?;
                return Ok(false);
            }
            if filled > record_bytes_max {
                let why = format!(
                    "a record of more than {} MB begins here; \
                     fewer --threads or more memory (--memory, `ulimit -v`) raise the limit, \
                     up to 1 GB",
                    record_bytes_max >> 20
                );
                return Err(self.source.error(self.offset, why));
            }
            // Doubling keeps the repeated search for the record's end linear in its length.
            wanted = (2 * filled).min(record_bytes_max + 1);
        };

        self.rest.extend_from_slice(&block.bytes[end..filled]);
        block.text_end = end;
        block.end = end;
        block.offset = self.offset;
        self.offset += end as u64;
        Ok(true)
    }

    /// Handles truncated input. This is an error, or a warning if bad records are skipped.
    ///
    /// `why` is the reason, and `rest` is the incomplete record at `offset`.
    fn end_early(
        &mut self,
        offset: u64,
        why: &str,
        rest: &[u8],
        reading: &Reading,
    ) -> Result<(), Error> {
        if !reading.skips_bad_records {
            let why = format!("{why}; --skip-bad-records counts the records up to here");
            return Err(self.source.error(offset, why));
        }

        let text = match memchr::memchr_iter(b'\n', rest).count() {
            0 => why.to_owned(),
            // Report bytes instead of lines, because a single line may hold a whole JSON array. With a missing quote,
            // the number of skipped records is unknown too.
            1 => format!("skipped the last {} bytes: {why}", rest.trim_ascii_end().len()),
            lines => format!("skipped the last {lines} lines: {why}"),
        };
        self.warnings.push(self.source.warning(offset, text));
        Ok(())
    }

    /// Adds a warning about the piece as a whole, unless the piece has that warning already.
    fn warn(&mut self, text: &str) {
        if !self.warnings.iter().any(|old| old.text == text) {
            self.warnings.push(Warning::new(&self.source.piece.path, text));
        }
    }

    /// Reads until `block` has `wanted` bytes or the text ends, and returns how many it has. Adds
    /// the line end that the last line may lack.
    fn fill(
        &mut self,
        block: &mut Block,
        mut filled: usize,
        wanted: usize,
    ) -> Result<usize, Error> {
        while filled < wanted && !self.text.is_exhausted() {
            filled = self.text.append(&mut block.bytes, filled)?;
        }
        block.make_room(filled + 1);

        if self.text.is_exhausted() && filled > 0 && block.bytes[filled - 1] != b'\n' {
            block.bytes[filled] = b'\n';
            filled += 1;
        }
        Ok(filled)
    }

    /// Returns the offset at which the last complete record ends, within the first `filled` bytes of `block`. Returns
    /// `None` if more text is needed. At the start of a file, this first detects the layout, and removes any header
    /// from the block.
    fn find_records(
        &mut self,
        block: &mut Block,
        filled: &mut usize,
        keys: &Keys,
        reading: &Reading,
    ) -> Result<Option<usize>, Error> {
        let text = &mut block.bytes[..*filled];
        if let Some(warning) = keys.convert_line_ends(text, self.layout.as_ref(), reading) {
            self.warn(warning);
        }

        if self.layout.is_none() {
            let head = keys.read_head(text, reading);
            let head =
                head.map_err(|InputProblem { at, why }| self.source.error(at as u64, why))?;
            let Some(head) = head else { return Ok(None) };

            self.layout = Some(head.layout);
            self.column_names = head.column_names;
            for warning in &head.warnings {
                self.warn(warning);
            }
            block.bytes.copy_within(head.records_start..*filled, 0);
            *filled -= head.records_start;
            self.offset += head.records_start as u64;
        }

        let layout = self.layout.as_mut().expect("the head has been read");
        block.layout.clone_from(layout);
        if *filled == 0 {
            return Ok(Some(0));
        }
        Ok(keys.last_end(&block.bytes[..*filled], layout))
    }
}

impl Source {
    /// The error of the record at `offset` in the decoded text.
    pub(super) fn error(&self, offset: u64, why: impl Into<String>) -> Error {
        Error::Record { path: self.piece.path.clone(), place: self.place(offset), why: why.into() }
    }

    /// A warning about the record at `offset` in the decoded text.
    pub(super) fn warning(&self, offset: u64, text: String) -> Warning {
        Warning { path: self.piece.path.clone(), place: Some(self.place(offset)), text }
    }

    /// Describes the position `offset` in the decoded text as a line number, or as a byte offset if
    /// the input cannot be read again.
    ///
    /// Line numbers are computed only here, by reading the input again. This keeps line counting out of the normal
    /// path.
    fn place(&self, offset: u64) -> String {
        match self.line_at(offset) {
            Some(line) => format!("line {line}"),
            None if offset == 0 => "line 1".to_owned(),
            None => format!("byte {offset}"),
        }
    }

    fn line_at(&self, offset: u64) -> Option<usize> {
        self.piece.end?;
        let mut lines = LineCounter::before(&self.piece).ok()?;

        let mut buffer = Vec::new();
        let mut text = Decoded::open(&self.piece, self.encoding).ok()?;
        let mut left = usize::try_from(offset).ok()?;
        while left > 0 && !text.is_exhausted() {
            let length = text.append(&mut buffer, 0).ok()?.min(left);
            lines.add(&buffer[..length]);
            left -= length;
        }
        Some(lines.current_line())
    }
}
