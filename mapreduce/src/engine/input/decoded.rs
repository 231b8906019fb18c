//! Reads a piece of input (a file, or a range of its lines), and converts it to UTF-8 from whatever encoding it has.
//!
//! UTF-16 is detected from the beginning of a file. All other text is examined chunk by chunk,
//! because a file may have its first accent after a gigabyte of ASCII:
//!
//! - A chunk of valid UTF-8 is passed through in place, so validation is the only cost for such
//!   input.
//! - In a chunk that mixes UTF-8 with a legacy encoding, only the legacy lines are converted.
//! - Any other chunk is converted as a whole.
//!
//! A *legacy encoding* is an ASCII-compatible encoding other than UTF-8, such as Windows-1252. The user may name it.
//! Otherwise it is guessed once, from the first chunk that is not UTF-8.

use std::io::{ErrorKind, Read as _};
use std::path::PathBuf;

use encoding_rs::{Decoder, UTF_8};

use super::content::{self, HEAD_BYTES};
use super::encoding::{self, Encoding};
use super::file::Piece;
use super::text::Text;
use super::warning::Warning;
use crate::engine::Error;

/// The bytes read at once: few enough to stay in the processor's cache until they are counted.
const CHUNK_BYTES: usize = 128 << 10;

/// Of the lines of a chunk that are not UTF-8, this many are examined closely.
const EXAMINED_LINES_MAX: usize = 64;

/// A reader that decodes a piece to UTF-8. Invalid bytes remain only in lines of damaged UTF-8, or
/// if the user specified the encoding `utf-8`.
pub(crate) struct Decoded {
    text: Text,
    path: PathBuf,
    /// The encoding that the user named.
    named: Option<&'static encoding_rs::Encoding>,
    /// Converts UTF-16 or the legacy encoding. It is `None` as long as all text has been UTF-8.
    decoder: Option<Decoder>,
    /// Bytes that were read and belong to the next chunk.
    held: Vec<u8>,
    /// A copy of the chunk that is being converted.
    source: Vec<u8>,
    is_at_end: bool,
    /// Whether a character beyond ASCII has been read.
    has_left_ascii: bool,
    warnings: Vec<Warning>,
}

impl Decoded {
    /// Opens `piece`. If it is the first piece of a file, rejects a file that is not text.
    pub(crate) fn open(piece: &Piece, Encoding(named): Encoding) -> Result<Self, Error> {
        let mut decoded = Self {
            text: Text::open(piece)?,
            path: piece.path.clone(),
            named,
            decoder: None,
            held: Vec::new(),
            source: Vec::new(),
            is_at_end: false,
            has_left_ascii: false,
            warnings: Vec::new(),
        };
        if piece.start == 0 {
            decoded.read_head()?;
        }
        Ok(decoded)
    }

    fn read_head(&mut self) -> Result<(), Error> {
        let mut head = self.text.read_up_to(HEAD_BYTES)?;
        self.is_at_end = head.len() < HEAD_BYTES;
        content::refuse_known_format(&head, &self.path)?;

        let mut whole_file_encoding = None;
        if let Some((marked, mark_bytes)) = encoding_rs::Encoding::for_bom(&head) {
            head.drain(..mark_bytes);
            self.has_left_ascii = true;
            whole_file_encoding = (marked != UTF_8).then_some(marked);
        } else if let Some(named) = self.named.filter(|named| !named.is_ascii_compatible()) {
            whole_file_encoding = Some(named);
        } else if self.named != Some(UTF_8) {
            whole_file_encoding = content::unmarked_utf16(&head);
            match whole_file_encoding {
                Some(guessed) => self.warn_of_guess(guessed),
                None => content::refuse_binary(&head, &self.path)?,
            }
        }

        if memchr::memmem::find(&head, b"\x1b[").is_some() {
            self.warn(
                "it has a terminal's colour codes, which were read as text; \
                 `sed 's/\\x1b\\[[0-9;]*[mK]//g'` removes them",
            );
        }

        self.decoder =
            whole_file_encoding.map(encoding_rs::Encoding::new_decoder_without_bom_handling);
        self.held = head;
        Ok(())
    }

    /// The number of bytes read from the file so far; see [`Text::taken`].
    pub(crate) fn taken(&self) -> u64 {
        self.text.taken()
    }

    /// Whether all text so far was handed on without conversion.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.decoder.is_none()
    }

    /// Whether all text has been handed on.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_at_end && self.held.is_empty()
    }

    /// Takes the warnings that have arisen so far.
    pub(crate) fn take_warnings(&mut self) -> Vec<Warning> {
        std::mem::take(&mut self.warnings)
    }

    /// Decodes the next chunk into `buffer` at offset `start`, and returns the offset at which the chunk ends. The
    /// buffer grows as needed but is never truncated, which avoids zeroing it again on every call.
    pub(crate) fn append(&mut self, buffer: &mut Vec<u8>, start: usize) -> Result<usize, Error> {
        let mut end = self.fill(buffer, start)?;
        if self.decoder.as_ref().is_some_and(|decoder| !decoder.encoding().is_ascii_compatible()) {
            return Ok(self.convert(buffer, start, end, false));
        }

        if !self.is_at_end {
            let cut = start + safe_cut(&buffer[start..end]);
            self.held.extend_from_slice(&buffer[cut..end]);
            end = cut;
        }

        let chunk = &buffer[start..end];
        if self.named == Some(UTF_8) {
            return Ok(end);
        }
        if is_utf8(chunk) {
            if let Some(named) = self.named.filter(|_| !self.has_left_ascii && !chunk.is_ascii()) {
                self.has_left_ascii = true;
                self.warn(format!(
                    "it is valid UTF-8 and was read as such, not as {}",
                    named.name()
                ));
            }
            return Ok(end);
        }

        self.has_left_ascii = true;
        let is_mixed = self.examine(chunk);
        Ok(self.convert(buffer, start, end, is_mixed))
    }

    /// Writes the held bytes and up to a chunk of further bytes to `buffer` from `start` on, and
    /// returns where they end.
    fn fill(&mut self, buffer: &mut Vec<u8>, start: usize) -> Result<usize, Error> {
        let mut end = write_at(buffer, start, &self.held);
        self.held.clear();
        if self.is_at_end {
            return Ok(end);
        }

        let limit = end + CHUNK_BYTES;
        grow(buffer, limit);
        while end < limit && !self.is_at_end {
            match self.text.read(&mut buffer[end..limit]) {
                Ok(0) => self.is_at_end = true,
                Ok(read) => end += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(Text::error(error)),
            }
        }
        Ok(end)
    }

    /// Examines a chunk that is not entirely valid UTF-8. Chooses the legacy encoding if none has
    /// been chosen yet, and returns whether the chunk also has lines of UTF-8.
    fn examine(&mut self, chunk: &[u8]) -> bool {
        let mut utf8_lines = 0;
        let mut legacy_lines = Vec::new();
        for line in lines(chunk).filter(|line| !line.is_ascii()) {
            let is_examined = legacy_lines.len() < EXAMINED_LINES_MAX;
            if is_utf8(line) || (is_examined && is_damaged_utf8(line)) {
                utf8_lines += 1;
            } else {
                legacy_lines.push(line);
            }
        }
        if legacy_lines.is_empty() {
            return true;
        }

        if self.decoder.is_none() {
            let legacy =
                self.named.unwrap_or_else(|| encoding::guess(legacy_lines.iter().copied()));
            self.decoder = Some(legacy.new_decoder_without_bom_handling());
            if self.named.is_none() {
                self.warn_of_guess(legacy);
            }
        }

        // Decide whether the UTF-8 lines are frequent enough to be real, because a line in a legacy encoding can be
        // valid UTF-8 by accident. That is rare in single-byte encodings, but fairly common in multi-byte ones.
        let is_single_byte = self.decoder.as_ref().is_some_and(|it| it.encoding().is_single_byte());
        let legacy_lines_per_accident = if is_single_byte { 20 } else { 2 };
        utf8_lines * legacy_lines_per_accident >= legacy_lines.len()
    }

    /// Converts `buffer[start..end]` to UTF-8, and returns where the result ends. If the chunk
    /// `is_mixed`, its lines of UTF-8 stay as they are.
    fn convert(&mut self, buffer: &mut Vec<u8>, start: usize, end: usize, is_mixed: bool) -> usize {
        let mut source = std::mem::take(&mut self.source);
        source.clear();
        source.extend_from_slice(&buffer[start..end]);

        let mut end = start;
        if is_mixed {
            for line in lines(&source) {
                end = if is_utf8(line) {
                    write_at(buffer, end, line)
                } else if is_damaged_utf8(line) {
                    self.warn(
                        "it is UTF-8 with some invalid bytes, which were left as they are and \
                         separate words; --encoding utf-8 confirms that",
                    );
                    write_at(buffer, end, line)
                } else {
                    self.decode(line, buffer, end)
                };
            }
        } else {
            end = self.decode(&source, buffer, end);
        }

        self.source = source;
        end
    }

    /// Passes `source` through the decoder into `buffer` from `start` on, and returns the end.
    fn decode(&mut self, source: &[u8], buffer: &mut Vec<u8>, start: usize) -> usize {
        let decoder = self.decoder.as_mut().expect("the encoding is chosen before any conversion");
        let encoding = decoder.encoding();
        let room = decoder.max_utf8_buffer_length(source.len()).expect("a chunk is short");
        grow(buffer, start + room);

        let is_last = self.is_at_end;
        let (_, _, written, has_errors) =
            decoder.decode_to_utf8(source, &mut buffer[start..], is_last);
        if is_last {
            // A decoder panics if it is used after its last call.
            *decoder = encoding.new_decoder_without_bom_handling();
        }
        if has_errors {
            self.warn(format!(
                "some of its bytes are not valid {} and were replaced by U+FFFD; \
                 --encoding names another encoding",
                encoding.name()
            ));
        }
        start + written
    }

    fn warn_of_guess(&mut self, guessed: &'static encoding_rs::Encoding) {
        self.warn(format!(
            "text that is not UTF-8 was read as {0}, which is a guess; \
             --encoding {0} confirms it, or names another encoding",
            guessed.name()
        ));
    }

    fn warn(&mut self, text: impl Into<String>) {
        let warning = Warning::new(&self.path, text);
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}

/// Returns an offset at which `chunk` can be cut without splitting a character. The end of the last line is preferred.
fn safe_cut(chunk: &[u8]) -> usize {
    const CHARACTER_BYTES_MAX: usize = 4;

    let line_end = memchr::memrchr2(b'\n', b'\r', chunk);
    let boundary = line_end.or_else(|| chunk.iter().rposition(|&byte| encoding::is_boundary(byte)));
    if let Some(boundary) = boundary {
        return boundary + 1;
    }

    let is_continuation = |at: &usize| chunk[*at] & 0xc0 == 0x80;
    let mut last_bytes = (0..chunk.len()).rev().take(CHARACTER_BYTES_MAX);
    last_bytes.find(|at| !is_continuation(at)).unwrap_or(chunk.len())
}

/// The lines of `chunk`, each with its line feed or carriage return.
fn lines(chunk: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = memchr::memchr2_iter(b'\n', b'\r', chunk).map(|at| at + 1).chain([chunk.len()]);
    let mut start = 0;
    ends.map(move |end| &chunk[std::mem::replace(&mut start, end)..end])
}

/// Several times faster than the standard library's check on text beyond ASCII.
fn is_utf8(bytes: &[u8]) -> bool {
    encoding_rs::Encoding::utf8_valid_up_to(bytes) == bytes.len()
}

/// Whether `line`, which is not valid UTF-8, looks like damaged UTF-8, such as a line that was cut
/// inside a character.
///
/// The line is considered damaged UTF-8 if the bytes of its valid non-ASCII characters outnumber its invalid bytes by
/// more than two to one.
fn is_damaged_utf8(line: &[u8]) -> bool {
    let mut valid = 0;
    let mut invalid = 0;
    for part in line.utf8_chunks() {
        valid += part.valid().bytes().filter(|byte| !byte.is_ascii()).count();
        invalid += part.invalid().len();
    }
    valid > 2 * invalid
}

/// Writes `bytes` to `buffer` from `start` on, and returns where they end.
fn write_at(buffer: &mut Vec<u8>, start: usize, bytes: &[u8]) -> usize {
    let end = start + bytes.len();
    grow(buffer, end);
    buffer[start..end].copy_from_slice(bytes);
    end
}

fn grow(buffer: &mut Vec<u8>, length: usize) {
    if buffer.len() < length {
        buffer.resize(length, 0);
    }
}
