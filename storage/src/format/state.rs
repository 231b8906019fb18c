//! A log's state apart from its entries: the hard state, and the current and previous snapshots.

use super::block::{get_u32, get_u64, put_u32, put_u64};
use crate::{EntryId, HardState};

/// The sequence number of a hard state: how many times it has changed since the directory was
/// created. It orders the copies in the log and in `VOTE`. The term is not enough for that, because
/// a vote changes the hard state within a term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(pub(crate) u64);

impl Generation {
    pub(crate) fn next(self) -> Self {
        // At one change per nanosecond, an overflow would take five centuries.
        Self(self.0.saturating_add(1))
    }
}

/// How many bytes a [`SnapshotRef`] takes.
pub(super) const REF_BYTES: usize = 32;

/// The log's reference to a snapshot, which identifies its file exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotRef {
    pub(crate) last_included: EntryId,
    pub(crate) content_bytes: u64,
    /// The CRC of the snapshot's footer, which covers everything else in the file.
    pub(crate) footer_crc: u32,
    /// Whether all log entries were discarded when this snapshot was saved, for example because the
    /// log conflicted with the snapshot or ended before it. If such a snapshot is corrupt, recovery
    /// cannot fall back on an older one.
    pub(crate) resets_log: bool,
}

impl SnapshotRef {
    pub(super) fn encode(&self, block: &mut [u8], at: usize) {
        put_u64(block, at, self.last_included.index);
        put_u64(block, at + 8, self.last_included.term);
        put_u64(block, at + 16, self.content_bytes);
        put_u32(block, at + 24, self.footer_crc);
        put_u32(block, at + 28, u32::from(self.resets_log));
    }

    pub(super) fn decode(block: &[u8], at: usize) -> Self {
        Self {
            last_included: EntryId::new(get_u64(block, at), get_u64(block, at + 8)),
            content_bytes: get_u64(block, at + 16),
            footer_crc: get_u32(block, at + 24),
            resets_log: get_u32(block, at + 28) != 0,
        }
    }
}

/// The state of the log after some batch, without the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogState {
    pub(crate) hard_state: HardState,
    pub(crate) generation: Generation,
    /// The last index of the log.
    pub(crate) last_index: u64,
    /// The term of the entry at `last_index`. It is `None` if a truncation has removed all later
    /// entries, and the segment with that entry has already been deleted.
    pub(crate) last_term: Option<u64>,
    /// The current snapshot.
    pub(crate) current: Option<SnapshotRef>,
    /// The previous snapshot, which recovery uses if the current one is corrupt. The two snapshots
    /// may share files, and the previous one does not help if a shared file is corrupt.
    pub(crate) previous: Option<SnapshotRef>,
}

impl LogState {
    /// The index after which all entries must be retained, so that the previous snapshot and the
    /// log can replace the current snapshot if it is corrupt.
    ///
    /// If there is no previous snapshot, recovery would replay the log from its beginning, so all
    /// entries are retained. If the log was discarded when the current snapshot was saved
    /// (`resets_log`), that snapshot cannot be rebuilt, so only the entries after it are retained.
    pub(crate) fn retention_floor(&self) -> u64 {
        match (self.current, self.previous) {
            (None, _) => 0,
            (Some(current), _) if current.resets_log => current.last_included.index,
            (Some(_), previous) => previous.map_or(0, |previous| previous.last_included.index),
        }
    }

    /// Makes `mark` the current snapshot. The replaced snapshot becomes the previous one.
    ///
    /// If the replaced snapshot is corrupt (`replaces_damaged`), the existing previous snapshot is
    /// kept instead. If the new snapshot discards the log (`resets_log`), no previous snapshot is
    /// kept.
    pub(crate) fn apply_mark(&mut self, mark: SnapshotRef, replaces_damaged: bool) {
        if !replaces_damaged {
            self.previous = self.current;
        }
        if mark.resets_log {
            self.previous = None;
        }
        self.current = Some(mark);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_follows_the_snapshots() {
        let mark = |index, resets_log| SnapshotRef {
            last_included: EntryId::new(index, 1),
            content_bytes: 0,
            footer_crc: 0,
            resets_log,
        };
        let mut state = LogState::default();
        assert_eq!(state.retention_floor(), 0);
        state.apply_mark(mark(10, false), false);
        assert_eq!(
            state.retention_floor(),
            0,
            "without a previous snapshot the whole log stands in"
        );
        state.apply_mark(mark(20, false), false);
        assert_eq!(state.retention_floor(), 10);
        state.apply_mark(mark(15, false), true);
        assert_eq!(state.retention_floor(), 10, "a damaged snapshot is never the previous one");
        state.apply_mark(mark(40, true), false);
        assert_eq!(state.retention_floor(), 40);
        state.apply_mark(mark(50, false), false);
        assert_eq!(state.retention_floor(), 40);
    }
}
