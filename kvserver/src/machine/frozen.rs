//! The frozen state that the snapshot thread writes to disk.

use std::cell::OnceCell;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::atomic::Ordering;

use oarlock_keyspace::tree::OlderTables;
use oarlock_raft::{Frozen, SnapshotFile};
use oarlock_storage::Compaction;

use super::reclaim::Reclaim;
use super::snapshot::Head;

/// The whole store at one moment, ready to be written as a snapshot.
#[derive(Debug)]
pub struct FrozenKv {
    pub(super) head: Head,
    pub(super) tables: OlderTables,
    /// The snapshot files that the new snapshot reuses from the previous one.
    pub(super) kept_files: Vec<SnapshotFile>,
    /// About how many bytes will be written.
    pub(super) len_hint: u64,
    /// The approximate size of the state if it were written as a single file.
    pub(super) whole_bytes: u64,
    pub(super) reclaim: Reclaim,
}

impl Frozen for FrozenKv {
    fn below(&self) -> &[SnapshotFile] {
        &self.kept_files
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let damage = OnceCell::new();
        let (cleared_spaces, records) = self.tables.to_write(&damage);
        self.head.write_section(out, cleared_spaces, records)?;
        damage.into_inner().map_or(Ok(()), Err)
    }

    fn len_hint(&self) -> Option<u64> {
        Some(self.len_hint)
    }

    fn next_compaction(
        &self,
        files: &[SnapshotFile],
        busy: &[Range<usize>],
    ) -> Option<(Range<usize>, Box<dyn Compaction>)> {
        if matches!(self.reclaim, Reclaim::Later) {
            return None;
        }
        self.tables.next_compaction(files, busy, self.whole_bytes)
    }

    fn try_yield(&self) -> bool {
        let Reclaim::ByRewrite(has_yielded) = &self.reclaim else { return false };
        has_yielded.store(true, Ordering::Release);
        true
    }
}

#[cfg(test)]
mod tests;
