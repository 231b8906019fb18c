//! The interfaces for compacting snapshot files. The state machine produces the compacted
//! content through [`Compaction`], and the persister stores it through [`CompactionWriter`].

use std::io::{self, Write};

use crate::{SnapshotFile, StorageError};

/// Incrementally compacts several consecutive files into one file with the same meaning.
pub trait Compaction: Send {
    /// Reads about `bytes` more bytes of the input files, and writes the resulting output to `out`.
    /// Returns true when the compaction is complete.
    ///
    /// An error of kind [`io::ErrorKind::InvalidData`] means that an input file is corrupt.
    fn advance(&mut self, bytes: u64, out: &mut dyn Write) -> io::Result<bool>;
}

/// Stores the output of a compaction. After an error, the writer must be dropped.
pub trait CompactionWriter: Write + Send {
    /// How many bytes were written so far.
    fn len_bytes(&self) -> u64;

    /// Completes and syncs the file.
    ///
    /// The file stays temporary until a snapshot that includes it is saved. Until then, it is
    /// deleted when the last clone of the file is dropped, or by recovery after a crash.
    fn finish(self: Box<Self>) -> Result<SnapshotFile, StorageError>;
}
