//! The frozen state that the snapshot thread writes to disk.

use std::cell::OnceCell;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::atomic::Ordering;

use oarlock_keyspace::tree::OlderTables;
use oarlock_raft::{Frozen, Part};
use oarlock_storage::PartMerge;

use super::reclaim::Reclaim;
use super::snapshot::Head;

/// The whole store at one moment, ready to be written as a snapshot.
#[derive(Debug)]
pub struct FrozenKv {
    pub(super) head: Head,
    pub(super) tables: OlderTables,
    /// The snapshot files (*parts*) that the new snapshot reuses from the previous one.
    pub(super) kept_parts: Vec<Part>,
    /// About how many bytes will be written.
    pub(super) len_hint: u64,
    /// The approximate size of the state if it were written as a single file.
    pub(super) whole_bytes: u64,
    pub(super) reclaim: Reclaim,
}

impl Frozen for FrozenKv {
    fn below(&self) -> &[Part] {
        &self.kept_parts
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

    fn next_merge(
        &self,
        parts: &[Part],
        busy: &[Range<usize>],
    ) -> Option<(Range<usize>, Box<dyn PartMerge>)> {
        if matches!(self.reclaim, Reclaim::Later) {
            return None;
        }
        self.tables.next_merge(parts, busy, self.whole_bytes)
    }

    fn try_yield(&self) -> bool {
        let Reclaim::ByRewrite(has_yielded) = &self.reclaim else { return false };
        has_yielded.store(true, Ordering::Release);
        true
    }
}

#[cfg(test)]
mod tests;
