//! Removes old segments and snapshots on a background thread.
//!
//! Freeing a large file can block on the file system's journal or on the disk. Neither the log
//! writer nor recovery should wait for that.

use std::sync::Arc;

use oarlock_sync::threads::Thread;

use super::files::Files;

/// Removes files in the background. Dropping it waits for the pending removals.
pub(crate) struct Remover {
    files: Arc<Files>,
    threads: Vec<Thread>,
}

impl Remover {
    pub(crate) fn new(files: Arc<Files>) -> Self {
        Self { files, threads: Vec::new() }
    }

    /// Starts removing these files, in order. A file that cannot be removed stays, and a warning is
    /// logged.
    pub(crate) fn remove(&mut self, names: Vec<String>) {
        if names.is_empty() {
            return;
        }

        self.threads.retain(|thread| !thread.is_finished());
        let files = Arc::clone(&self.files);
        let remove = move || {
            for error in names.iter().filter_map(|name| files.unlink(name).err()) {
                log::warn!("cannot delete an old file, so it stays until the next start: {error}");
            }
        };
        match Thread::optional("oarlock-remove").spawn(remove) {
            Ok(thread) => self.threads.push(thread),
            Err(error) => log::warn!(
                "cannot start the thread that deletes old files, so they stay until the next start: {error}"
            ),
        }
    }

    /// Waits for all pending removals.
    pub(crate) fn wait(&mut self) {
        self.threads.clear();
    }
}
