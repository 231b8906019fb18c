//! Immutable bytes of a snapshot or a segment, in memory or memory-mapped.

use std::ops::Range;

use crate::StorageError;

/// The content of a snapshot file or of a log segment, either held in memory or memory-mapped.
pub trait SnapshotBytes: Send + Sync {
    /// All bytes.
    fn bytes(&self) -> &[u8];

    /// Verifies the checksums of the bytes in `range`. An error names the file and the offset. The
    /// default has no checksums and always succeeds.
    fn check(&self, range: Range<usize>) -> Result<(), StorageError> {
        let _ = range;
        Ok(())
    }

    /// Whether the bytes are memory-mapped from a file, so that the kernel can evict them from
    /// memory. The default is false.
    fn is_mapped(&self) -> bool {
        false
    }

    /// Hints that reads in `range` will be small and random, so that read-ahead would be wasted.
    #[doc(hidden)]
    fn expect_lookups(&self, range: Range<usize>) {
        let _ = range;
    }

    /// Hints that the bytes in `range` will be read soon.
    #[doc(hidden)]
    fn prefetch(&self, range: Range<usize>) {
        let _ = range;
    }
}

impl SnapshotBytes for Vec<u8> {
    fn bytes(&self) -> &[u8] {
        self
    }
}
