//! Reads a file from start to end through a sliding window. The window is small, so that its bytes
//! are still in the processor's cache when the caller verifies their checksums.

use crate::StorageError;
use crate::disk::files::File;

/// The size of each read, unless a batch is longer.
const READ_BYTES: usize = 128 * 1024;

/// The part of a file that is in memory.
pub(crate) struct Window<'a> {
    file: &'a File,
    file_bytes: usize,
    /// Whether the window keeps everything from the start of the file, instead of sliding.
    keep: bool,
    buffer: Vec<u8>,
    /// The file offset of the buffer's first byte.
    begin: usize,
    /// The number of valid bytes in the buffer.
    len: usize,
}

impl<'a> Window<'a> {
    /// Opens a window on the start of a file of `file_bytes` bytes. `buffer` is memory to reuse.
    pub(crate) fn new(
        file: &'a File,
        file_bytes: usize,
        keep: bool,
        buffer: Vec<u8>,
    ) -> Result<Self, StorageError> {
        let mut window = Self { file, file_bytes, keep, buffer, begin: 0, len: 0 };
        window.read_more(0)?;
        Ok(window)
    }

    /// The buffered bytes from offset `at` on.
    pub(crate) fn rest(&self, at: usize) -> &[u8] {
        let from = at.saturating_sub(self.begin).min(self.len);
        &self.buffer[from..self.len]
    }

    /// Whether the end of the file is in memory.
    pub(crate) fn is_complete(&self) -> bool {
        self.begin + self.len == self.file_bytes
    }

    /// Reads more of the file, and discards the bytes before the offset `at` unless `keep` is set.
    /// Each call reads at least as many bytes as are already buffered after `at`, so that a long
    /// batch takes few reads.
    pub(crate) fn read_more(&mut self, at: usize) -> Result<(), StorageError> {
        assert!(at >= self.begin, "read on from {at}, which is forgotten");
        if !self.keep {
            let from = (at - self.begin).min(self.len);
            self.buffer.copy_within(from..self.len, 0);
            self.begin += from;
            self.len -= from;
        }

        let offset = self.begin + self.len;
        let wanted = READ_BYTES.max(offset - at.min(offset));
        let count = wanted.min(self.file_bytes - offset);
        let end = self.len + count;
        if self.buffer.len() < end {
            self.buffer.resize(end, 0);
        }

        self.file.read_into(&mut self.buffer[self.len..end], offset as u64)?;
        self.len = end;
        Ok(())
    }

    /// Returns the buffer. With `keep`, it holds everything that was read.
    pub(crate) fn into_buffer(mut self) -> Vec<u8> {
        if self.keep {
            self.buffer.truncate(self.len);
        }
        self.buffer
    }
}
