//! The interfaces for compacting (merging) snapshot parts. The state machine produces the compacted
//! content through [`PartMerge`], and the persister stores it through [`PartWriter`].

use std::io::{self, Write};

use crate::{Part, StorageError};

/// Incrementally compacts several consecutive parts into one part with the same meaning.
pub trait PartMerge: Send {
    /// Reads about `bytes` more bytes of the input parts, and writes the resulting output to `out`.
    /// Returns true when the compaction is complete.
    ///
    /// An error of kind [`io::ErrorKind::InvalidData`] means that an input part is corrupt.
    fn advance(&mut self, bytes: u64, out: &mut dyn Write) -> io::Result<bool>;
}

/// Stores the output of a compaction. After an error, the writer must be dropped.
pub trait PartWriter: Write + Send {
    /// How many bytes were written so far.
    fn len_bytes(&self) -> u64;

    /// Completes and syncs the part.
    ///
    /// The file stays temporary until a snapshot that includes it is saved. Until then, it is
    /// deleted when the last clone of the part is dropped, or by recovery after a crash.
    fn finish_part(self: Box<Self>) -> Result<Part, StorageError>;
}
