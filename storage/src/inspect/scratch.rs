//! Unlinked temporary files, for a tool that processes more data than fits in memory.

use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use super::staging::parent_of;
use crate::disk::files::{File, Files};
use crate::disk::spill::{Spills, create_unlinked};
use crate::fs::RealFs;
use crate::{Payload, SnapshotBytes, Spill};

/// The size of each write.
const BUFFER_BYTES: usize = 256 << 10;

/// Temporary disk storage for data that exceeds a tool's memory limit. A file's space is freed
/// after its last reader is dropped, or when the process exits.
pub struct Scratch {
    files: Files,
    spills: Arc<Spills>,
    memory_bytes_max: u64,
}

impl Scratch {
    /// Creates the temporary files in the parent directory of `dir`, for a tool that may hold up to
    /// `memory_bytes_max` of data in memory.
    pub fn beside(dir: &Path, memory_bytes_max: u64) -> Self {
        let files = Files::new(Arc::new(RealFs), parent_of(dir));
        Self { spills: Spills::new(&files), files, memory_bytes_max }
    }

    /// Whether a tool that holds `held_bytes` in memory must move them to the disk.
    pub fn is_memory_short(&self, held_bytes: u64) -> bool {
        held_bytes > self.memory_bytes_max
    }

    /// Calls `produce` to write a new temporary file, and returns the file's memory-mapped content.
    /// Fails if a value that `spill_if_short` moved to disk earlier has become corrupt, because
    /// `produce` may have copied that value.
    pub fn write(
        &self,
        produce: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Arc<dyn SnapshotBytes>> {
        let file = create_unlinked(&self.files).map_err(io::Error::other)?;
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, Appender { file: &file, len: 0 });
        produce(&mut out)?;
        out.flush()?;
        self.spills.verify_first(self.spills.count()).map_err(io::Error::other)?;

        // Some file systems report a failed write only at the sync.
        file.sync().and_then(|()| file.map(0, out.get_ref().len)).map_err(io::Error::other)
    }
}

impl Spill for Scratch {
    fn spill_if_short(&self, held_bytes: u64, value: &[u8]) -> Option<Payload> {
        if !self.is_memory_short(held_bytes) {
            return None;
        }
        self.spills.spill(&self.files, &[value])?.pop()
    }
}

/// Writes a file from start to end.
struct Appender<'a> {
    file: &'a File,
    len: usize,
}

impl Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_at(bytes, self.len as u64).map_err(io::Error::other)?;
        self.len += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
