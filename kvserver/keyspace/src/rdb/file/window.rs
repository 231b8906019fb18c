//! Reads lengths, strings and numbers from a file, and keeps only a sliding window of it in memory.

use std::borrow::Cow;
use std::io::{self, Read, Seek, SeekFrom};

use crate::budget::Budget;
use crate::operation::OpError;
use crate::rdb::format::{
    COMPRESSED, DecodeError, INTEGER_8_BITS, INTEGER_16_BITS, INTEGER_32_BITS,
};
use crate::rdb::reader::{DECOMPRESSED_BYTES_MAX, Reader, Source};

/// How much is read at once, unless a string is longer.
pub(super) const WINDOW_BYTES: usize = 256 << 10;

/// The longest encoding of a length.
const LENGTH_BYTES_MAX: usize = 9;

/// A file, and a position in it.
pub(super) struct Window<R> {
    file: R,
    pub(super) len: u64,
    pub(super) position: u64,
    /// The bytes of the file from the offset `start` on.
    bytes: Vec<u8>,
    start: u64,
    /// The cause of the last failure, if it was an I/O error or the end of the file rather than malformed data.
    pub(super) failure: Option<io::Error>,
    /// The sum of the skipped strings' lengths, after decompression.
    pub(super) skipped_bytes: u64,
}

impl<R: Read + Seek> Window<R> {
    pub(super) fn new(mut file: R) -> io::Result<Self> {
        let len = file.seek(SeekFrom::End(0))?;
        let bytes = Vec::new();
        Ok(Self { file, len, position: 0, bytes, start: 0, failure: None, skipped_bytes: 0 })
    }

    /// Takes the next `len` bytes.
    pub(super) fn take(&mut self, len: usize) -> Result<&[u8], DecodeError> {
        let begin = self.position;
        self.skip(len as u64)?;
        self.at(begin, len)
    }

    pub(super) fn skip(&mut self, len: u64) -> Result<(), DecodeError> {
        if len > self.len - self.position {
            self.failure = Some(io::ErrorKind::UnexpectedEof.into());
            return Err(DecodeError::Damaged);
        }
        self.position += len;
        Ok(())
    }

    /// The `len` bytes at `offset`, which must lie within the file.
    fn at(&mut self, offset: u64, len: usize) -> Result<&[u8], DecodeError> {
        if offset < self.start || offset + len as u64 > self.start + self.bytes.len() as u64 {
            let wanted = (len.max(WINDOW_BYTES) as u64).min(self.len - offset);
            self.bytes.resize(wanted as usize, 0);
            self.start = offset;
            let sought = self.file.seek(SeekFrom::Start(offset));
            if let Err(error) = sought.and_then(|_| self.file.read_exact(&mut self.bytes)) {
                self.bytes.clear();
                self.failure = Some(error);
                return Err(DecodeError::Damaged);
            }
        }
        Ok(&self.bytes[(offset - self.start) as usize..][..len])
    }
}

/// A window as the source of a decoder.
pub(super) struct Input<'b, R> {
    pub(super) window: &'b mut Window<R>,
    pub(super) budget: &'b Budget,
}

impl<R: Read + Seek> Input<'_, R> {
    /// Skips a string of any length. Returns its length after decompression, or its stored length if that is greater.
    pub(super) fn skip_string(&mut self) -> Result<u64, DecodeError> {
        let (stored_len, len) = match self.array()? {
            [INTEGER_8_BITS] => (1, 1),
            [INTEGER_16_BITS] => (2, 2),
            [INTEGER_32_BITS] => (4, 4),
            [COMPRESSED] => (self.length()?, self.length()?),
            _ => {
                self.window.position -= 1;
                self.length().map(|len| (len, len))?
            }
        };
        self.window.skip(stored_len)?;
        self.window.skipped_bytes = self.window.skipped_bytes.saturating_add(len);
        Ok(len.max(stored_len))
    }
}

impl<'b, R: Read + Seek> Source<'b> for Input<'b, R> {
    fn budget(&self) -> &'b Budget {
        self.budget
    }

    fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], DecodeError> {
        self.window.take(LEN)?.try_into().map_err(|_| DecodeError::Damaged)
    }

    fn length(&mut self) -> Result<u64, DecodeError> {
        let begin = self.window.position;
        let available = (self.window.len - begin).min(LENGTH_BYTES_MAX as u64) as usize;
        // Near the end of the file, the bytes are padded with zeros. A truncated length then still decodes, and the
        // `skip` below reports it as the end of the file instead of as corruption.
        let mut bytes = [0; LENGTH_BYTES_MAX];
        bytes[..available].copy_from_slice(self.window.at(begin, available)?);

        let mut reader = Reader::new(&bytes, self.budget);
        let length = reader.length()?;
        self.window.skip((LENGTH_BYTES_MAX - reader.rest.len()) as u64)?;
        Ok(length)
    }

    /// If the string is too long, this skips it and returns an error.
    fn string(&mut self) -> Result<Cow<'_, [u8]>, DecodeError> {
        let begin = self.window.position;
        if self.skip_string()? > DECOMPRESSED_BYTES_MAX.max(self.budget.limits.value_bytes) as u64 {
            return Err(OpError::ValueTooLong.into());
        }
        let len = (self.window.position - begin) as usize;
        Reader::new(self.window.at(begin, len)?, self.budget).string()
    }
}
