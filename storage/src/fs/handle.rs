//! A file descriptor whose closing does not block its owner for long.
//!
//! The kernel frees a deleted file's cached pages and disk blocks when the last descriptor or mapping of the file is
//! closed, on the thread that closes it. That takes about half a second per GB. After a compaction, the files that it
//! has replaced may hold the whole state, and any thread may drop their last mapping. If that were the snapshot thread,
//! a node with little memory could accept no writes meanwhile, and its clients' requests would time out.

use std::fs::File;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt as _;

use oarlock_sync::threads::Thread;

/// Freeing a file of at least this size may take tens of milliseconds.
pub(super) const LARGE_FILE_BYTES: u64 = 64 << 20;

/// An open file. If it is large and has been deleted, dropping it closes it on another thread.
pub(super) struct Handle(Option<File>);

impl From<File> for Handle {
    fn from(file: File) -> Self {
        Self(Some(file))
    }
}

impl Deref for Handle {
    type Target = File;

    fn deref(&self) -> &File {
        self.0.as_ref().expect("the file is open until the handle is dropped")
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if let Some(file) = self.0.take_if(|file| is_closed_in_background(file)) {
            // If the thread cannot be started, the closure is dropped, which closes the file here.
            _ = Thread::optional("oarlock-close").spawn_detached(move || drop(file));
        }
    }
}

/// A file that is larger than the free disk space is closed at once, because the caller may need its space next.
fn is_closed_in_background(file: &File) -> bool {
    let Ok(metadata) = file.metadata() else { return false };
    let is_space_plentiful = || {
        let disk = rustix::fs::fstatvfs(file);
        disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= metadata.len())
    };
    metadata.nlink() == 0 && metadata.len() >= LARGE_FILE_BYTES && is_space_plentiful()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_deleted_file_is_closed_in_the_background_and_only_if_space_is_plentiful() {
        let named = tempfile::NamedTempFile::new().unwrap();
        named.as_file().set_len(LARGE_FILE_BYTES).unwrap();
        assert!(!is_closed_in_background(named.as_file()));

        // The file is sparse, so it takes no space.
        let deleted = named.into_file();
        let disk = rustix::fs::fstatvfs(&deleted).unwrap();
        let disk_bytes = disk.f_blocks * disk.f_frsize;
        for (len, expected) in
            [(LARGE_FILE_BYTES, true), (LARGE_FILE_BYTES - 1, false), (disk_bytes + 1, false)]
        {
            deleted.set_len(len).unwrap();
            assert_eq!(is_closed_in_background(&deleted), expected, "{len} bytes");
        }
    }
}
