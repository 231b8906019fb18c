//! Reads a piece of input (a file, or a range of its lines), and converts it to UTF-8.
//!
//! A file has one encoding: that of its byte-order mark, else the one that the user named, else UTF-8. Bytes that are
//! invalid in that encoding are an error. UTF-8 is validated in place, and all other text passes through one decoder.

use std::io::{ErrorKind, Read as _};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

use super::content::{self, HEAD_BYTES};
use super::encoding::Encoding;
use super::file::Piece;
use super::line_ends::LineCounter;
use super::text::Text;
use super::warning::Warning;
use crate::engine::Error;

/// The bytes read at once: few enough to stay in the processor's cache until they are counted.
const CHUNK_BYTES: usize = 128 << 10;

/// How the bytes of a file become the text that a task reads.
enum Conversion {
    /// The user named the encoding `utf-8`, so invalid bytes are passed on too.
    None,
    ValidateUtf8,
    Decode(Decoder),
}

/// A reader that decodes a piece to UTF-8.
pub(crate) struct Decoded {
    text: Text,
    piece: Piece,
    /// The value of `--encoding`.
    named: Encoding,
    /// The file's encoding, which differs from `named` if the file has a byte-order mark.
    encoding: &'static encoding_rs::Encoding,
    conversion: Conversion,
    /// Counts the lines of a stream, so that an error can name its line. A file is read again after an error instead,
    /// which keeps the counting out of the normal path.
    lines: Option<LineCounter>,
    /// Bytes that were read and belong to the next chunk.
    held: Vec<u8>,
    /// A copy of the chunk that is being converted.
    source: Vec<u8>,
    is_at_end: bool,
    warnings: Vec<Warning>,
}

impl Decoded {
    /// Opens `piece`. If it is the first piece of a file, rejects a file that is not text.
    pub(crate) fn open(piece: &Piece, named: Encoding) -> Result<Self, Error> {
        let mut text = Text::open(piece)?;
        let mut encoding = named.or_utf8();
        let mut head = Vec::new();
        let mut is_at_end = false;
        let mut warnings = Vec::new();

        if piece.start == 0 {
            head = text.read_up_to(HEAD_BYTES)?;
            is_at_end = head.len() < HEAD_BYTES;
            content::refuse_known_format(&head, &piece.path)?;

            if let Some((marked, mark_bytes)) = encoding_rs::Encoding::for_bom(&head) {
                head.drain(..mark_bytes);
                encoding = marked;
            } else if encoding.is_ascii_compatible() && !named.passes_all_bytes() {
                content::refuse_binary(&head, &piece.path)?;
            }

            if memchr::memmem::find(&head, b"\x1b[").is_some() {
                let text = "it has a terminal's colour codes, which were read as text; \
                            `sed 's/\\x1b\\[[0-9;]*[mK]//g'` removes them";
                warnings.push(Warning::new(&piece.path, text));
            }
        }

        let conversion = if encoding != UTF_8 {
            Conversion::Decode(encoding.new_decoder_without_bom_handling())
        } else if named.passes_all_bytes() {
            Conversion::None
        } else {
            Conversion::ValidateUtf8
        };
        Ok(Self {
            text,
            piece: piece.clone(),
            named,
            encoding,
            conversion,
            lines: piece.end.is_none().then(LineCounter::default),
            held: head,
            source: Vec::new(),
            is_at_end,
            warnings,
        })
    }

    /// The number of bytes read from the file so far; see [`Text::taken`].
    pub(crate) fn taken(&self) -> u64 {
        self.text.taken()
    }

    /// Whether a piece that begins after any byte `\n` of this file can be decoded alone.
    ///
    /// In UTF-16 that byte can be half of a character, and in ISO-2022-JP earlier bytes decide how later ones are read.
    /// A later piece also does not see a byte-order mark that overrides the named encoding.
    pub(crate) fn may_be_cut(&self) -> bool {
        self.encoding.is_ascii_compatible() && self.encoding == self.named.or_utf8()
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
        if self.is_exhausted() {
            return Ok(start);
        }
        let chunk_end = self.read_chunk(buffer, start)?;

        let (end, is_valid) = match &mut self.conversion {
            Conversion::None => return Ok(chunk_end),
            Conversion::ValidateUtf8 => {
                // This is several times faster than the standard library's check on text beyond ASCII.
                let end =
                    start + encoding_rs::Encoding::utf8_valid_up_to(&buffer[start..chunk_end]);
                (end, end == chunk_end)
            }
            Conversion::Decode(decoder) => {
                self.source.clear();
                self.source.extend_from_slice(&buffer[start..chunk_end]);
                let room = decoder.max_utf8_buffer_length_without_replacement(self.source.len());
                grow(buffer, start + room.expect("a chunk is short"));

                let (result, _, written) = decoder.decode_to_utf8_without_replacement(
                    &self.source,
                    &mut buffer[start..],
                    self.is_at_end,
                );
                (start + written, result == DecoderResult::InputEmpty)
            }
        };

        if let Some(lines) = &mut self.lines {
            lines.add(&buffer[start..end]);
        }
        if is_valid { Ok(end) } else { Err(self.invalid_bytes()) }
    }

    /// Writes the held bytes and up to a chunk of further bytes to `buffer` from `start` on, and returns where they
    /// end. In UTF-8, they end with a whole character.
    fn read_chunk(&mut self, buffer: &mut Vec<u8>, start: usize) -> Result<usize, Error> {
        let mut end = start + self.held.len();
        let limit = end + CHUNK_BYTES;
        grow(buffer, limit);
        buffer[start..end].copy_from_slice(&self.held);
        self.held.clear();

        while end < limit && !self.is_at_end {
            match self.text.read(&mut buffer[end..limit]) {
                Ok(0) => self.is_at_end = true,
                Ok(read) => end += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(Text::error(error)),
            }
        }
        if self.is_at_end {
            return Ok(end);
        }

        let cut = start + safe_cut(&buffer[start..end]);
        self.held.extend_from_slice(&buffer[cut..end]);
        Ok(cut)
    }

    /// The error for the invalid bytes at which decoding has stopped.
    fn invalid_bytes(&self) -> Error {
        let Some(lines) = self.lines else {
            let changed = "the file changed while it was being read; begin again".to_owned();
            let changed = Error::Unsupported { path: self.piece.path.clone(), why: changed };
            return self.read_again_counting_lines().err().unwrap_or(changed);
        };

        let mut why = format!(
            "the text is not valid {}; name its encoding with --encoding, as in \
             `--encoding windows-1252`",
            self.encoding.name()
        );
        if self.encoding == UTF_8 {
            why += ", or give `--encoding utf-8` to take all bytes as they are";
        }
        let place = format!("line {}", lines.current_line());
        Error::Record { path: self.piece.path.clone(), place, why }
    }

    fn read_again_counting_lines(&self) -> Result<(), Error> {
        let mut again = Self::open(&self.piece, self.named)?;
        again.lines = Some(LineCounter::before(&self.piece)?);

        let mut buffer = Vec::new();
        while !again.is_exhausted() {
            again.append(&mut buffer, 0)?;
        }
        Ok(())
    }
}

/// Returns an offset at which `chunk` can be cut without splitting a character of UTF-8. The end of the last line is
/// preferred.
fn safe_cut(chunk: &[u8]) -> usize {
    const CHARACTER_BYTES_MAX: usize = 4;

    if let Some(line_end) = memchr::memrchr2(b'\n', b'\r', chunk) {
        return line_end + 1;
    }
    let is_continuation = |at: &usize| chunk[*at] & 0xc0 == 0x80;
    let mut last_bytes = (0..chunk.len()).rev().take(CHARACTER_BYTES_MAX);
    last_bytes.find(|at| !is_continuation(at)).unwrap_or(chunk.len())
}

fn grow(buffer: &mut Vec<u8>, length: usize) {
    if buffer.len() < length {
        buffer.resize(length, 0);
    }
}
