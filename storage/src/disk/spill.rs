//! Moves bytes out of memory: into a file without a name, from which they are mapped.
//!
//! The kernel can drop mapped pages and read them again, so they count neither as the process's data
//! nor against its control group for good. The file is not synced, and is gone with its last payload
//! or with the process.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::directory::TEMP_SUFFIX;
use super::files::{File, Files};
use crate::fs::OpenMode;
use crate::{Payload, SnapshotBytes, StorageError};

/// The most files that the process has spilled to at a time. Linux allows a process 65,530 mappings.
const FILES_MAX: usize = 16 << 10;

static FILES: AtomicUsize = AtomicUsize::new(0);

/// A mapped file, which counts in [`FILES`].
struct Spilled(Arc<dyn SnapshotBytes>);

impl SnapshotBytes for Spilled {
    fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    fn is_mapped(&self) -> bool {
        true
    }
}

impl Drop for Spilled {
    fn drop(&mut self) {
        FILES.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Mapped copies of `pieces`; `None` if the disk has no room, or too much is spilled already.
pub(crate) fn spill(files: &Files, pieces: &[&[u8]]) -> Option<Vec<Payload>> {
    let len: usize = pieces.iter().map(|piece| piece.len()).sum();
    if FILES.load(Ordering::Relaxed) >= FILES_MAX || u32::try_from(len).is_err() {
        return None;
    }

    let mapped = match pieces {
        [only] => write_and_map(files, only),
        several => write_and_map(files, &several.concat()),
    };
    let mapped = mapped.inspect_err(|error| log::debug!("{len} bytes stay in memory: {error}"));
    let whole: Arc<dyn SnapshotBytes> = Arc::new(Spilled(mapped.ok()?));
    FILES.fetch_add(1, Ordering::Relaxed);

    let mut end = 0;
    let next_payload = |piece: &&[u8]| {
        let at = end;
        end += piece.len() as u32;
        Payload::part(Arc::clone(&whole), at, end - at)
    };
    Some(pieces.iter().map(next_payload).collect())
}

/// Creates an empty file, and removes its name.
pub(crate) fn create_nameless(files: &Files) -> Result<File, StorageError> {
    let name = format!("spill-{:016x}{TEMP_SUFFIX}", fastrand::u64(..));
    let file = files.open(&name, OpenMode::Create)?;
    files.unlink(&name)?;
    Ok(file)
}

fn write_and_map(files: &Files, bytes: &[u8]) -> Result<Arc<dyn SnapshotBytes>, StorageError> {
    let file = create_nameless(files)?;
    file.write_at(bytes, 0)?;
    file.map(0, bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::RealFs;

    #[test]
    fn spilled_bytes_are_mapped_and_leave_no_name_behind() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(Arc::new(RealFs), dir.path());
        for pieces in [&[&b"one"[..], b"", b"three"][..], &[b"alone"]] {
            let payloads = spill(&files, pieces).unwrap();
            assert!(payloads.iter().map(|payload| &**payload).eq(pieces.iter().copied()));
            assert!(payloads.iter().all(Payload::is_mapped));
            assert_eq!(files.list().unwrap(), [""; 0]);
        }

        let missing = Files::new(Arc::new(RealFs), &dir.path().join("missing"));
        assert_eq!(spill(&missing, &[b"one"]), None);
    }
}
