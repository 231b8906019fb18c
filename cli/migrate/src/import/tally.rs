//! Counts the writes that an import has sent, in a file that survives its process.
//!
//! A resumed import compares this count with the nodes' write counters, to detect writes of other clients.
//!
//! The count is stored before the writes are sent, so it is never too low after the process is killed. The file is
//! never synced, so the count may be too low after a power failure. The next run then mistakes some of its own writes
//! for those of other clients. That is the safe direction: the import then compares all keys, and refuses to resume if
//! any of them differ from the source.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use parking_lot::Mutex;

pub(super) const FILE_NAME: &str = "sent-writes";

/// The count of sent writes, and its file. Nothing is counted until the file has been [opened](Self::keep_in).
#[derive(Default)]
pub(super) struct Tally(Mutex<Option<(File, u64)>>);

impl Tally {
    /// Continues from the count stored in the state directory `dir`.
    pub(super) fn keep_in(&self, dir: &Path) -> io::Result<()> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(dir.join(FILE_NAME))?;
        let mut bytes = [0; size_of::<u64>()];
        let count = file.read_exact_at(&mut bytes, 0).map_or(0, |()| u64::from_le_bytes(bytes));
        *self.0.lock() = Some((file, count));
        Ok(())
    }

    pub(super) fn add(&self, writes: u64) {
        if let Some((file, count)) = self.0.lock().as_mut().filter(|_| writes > 0) {
            *count += writes;
            // A count that is too low is safe.
            _ = file.write_all_at(&count.to_le_bytes(), 0);
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.0.lock().as_ref().map_or(0, |(_, count)| *count)
    }
}
