//! Closes and unmaps large files without blocking the caller.
//!
//! The kernel frees a deleted file's cached pages and disk blocks when its last descriptor or mapping is closed, on the
//! thread that closes it. That can take half a second per GB. After a compaction, the files that it has replaced may
//! hold the whole state, and any thread may drop their last mapping. If the snapshot thread had to wait for that, a node
//! with little memory could apply no writes meanwhile, and its clients' requests would time out.

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use oarlock_sync::threads::Thread;

use super::space;

/// Freeing a file of at least this size may take tens of milliseconds.
const LARGE_FILE_BYTES: u64 = 64 << 20;

/// The thread only makes one system call. Several may run at once, and their stacks count against `ulimit -d`.
const STACK_BYTES: usize = 128 << 10;

/// Something that keeps a file's disk space in use.
pub(super) trait HoldsFile: Send + 'static {
    /// How many bytes the kernel may have to free when this is dropped.
    fn freed_bytes(&self) -> u64;
}

/// Owns a descriptor or a mapping of a file, and drops it on another thread if that may free much.
pub(super) struct ReleasedInBackground<T: HoldsFile> {
    holder: Option<T>,
    /// The directory of the file, whose free space is checked.
    dir: Arc<Path>,
}

impl<T: HoldsFile> ReleasedInBackground<T> {
    pub(super) fn new(holder: T, dir: Arc<Path>) -> Self {
        Self { holder: Some(holder), dir }
    }

    pub(super) fn dir(&self) -> &Arc<Path> {
        &self.dir
    }
}

impl<T: HoldsFile> Deref for ReleasedInBackground<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.holder.as_ref().expect("only `drop` takes the holder")
    }
}

impl<T: HoldsFile> Drop for ReleasedInBackground<T> {
    fn drop(&mut self) {
        let Some(holder) = self.holder.take() else { return };
        let bytes = holder.freed_bytes();

        // A file that is larger than the free space is released at once, because the caller may need its space next.
        let is_space_plentiful = || space::free_bytes(&self.dir).is_some_and(|free| free >= bytes);
        if bytes >= LARGE_FILE_BYTES && is_space_plentiful() {
            // If the thread cannot be started, the closure is dropped, which releases the file here.
            let thread = Thread::optional("oarlock-release").stack_bytes(STACK_BYTES);
            _ = thread.spawn_detached(move || drop(holder));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::thread::{ThreadId, current};

    use super::*;

    /// Claims to free this many bytes, and reports the thread that drops it.
    struct Reporter(u64, Sender<ThreadId>);

    impl HoldsFile for Reporter {
        fn freed_bytes(&self) -> u64 {
            self.0
        }
    }

    impl Drop for Reporter {
        fn drop(&mut self) {
            self.1.send(current().id()).unwrap();
        }
    }

    #[test]
    fn only_a_large_file_is_released_in_the_background_and_only_if_space_is_plentiful() {
        let dir = tempfile::tempdir().unwrap();
        for (bytes, expected) in
            [(LARGE_FILE_BYTES, true), (LARGE_FILE_BYTES - 1, false), (u64::MAX, false)]
        {
            let (sender, dropped_by) = channel();
            drop(ReleasedInBackground::new(Reporter(bytes, sender), dir.path().into()));
            assert_eq!(dropped_by.recv().unwrap() != current().id(), expected, "{bytes} bytes");
        }
    }
}
