//! The two sides of a merge of parts: a state machine makes the content, and a persister stores it.

use std::io::{self, Write};

use crate::{Part, StorageError};

/// Makes one part that means the same as several consecutive ones, a piece at a time.
pub trait PartMerge: Send {
    /// Reads about `bytes` more of those parts, and writes the result. Returns whether all is written.
    ///
    /// An error of the kind [`io::ErrorKind::InvalidData`] says that a part is damaged.
    fn advance(&mut self, bytes: u64, out: &mut dyn Write) -> io::Result<bool>;
}

/// Stores the result of a merge. After an error it can only be dropped.
pub trait PartWriter: Write + Send {
    /// How many bytes were written so far.
    fn len_bytes(&self) -> u64;

    /// Completes and syncs the part. Unless a snapshot that builds on it becomes current, it is removed
    /// with its last clone, or after a crash at the next opening.
    fn finish_part(self: Box<Self>) -> Result<Part, StorageError>;
}
