//! Whether this peer's disk has room for new entries.
//!
//! The storage keeps a reserve, and says that there is no room while the reserve is still there. From then on a leader takes no more
//! entries than a majority can write, and gives way to a peer that has room. Entries that were appended before are written to the
//! reserve. If that is full too, they wait, as for a slow disk, and are not acknowledged meanwhile.
//!
//! A leader whose followers have no room either goes on leading, so that reads go on. If all disks are full the peers still elect
//! a leader, since terms, votes and the new leader's no-op fit the reserve.

use std::time::{Duration, Instant};

use oarlock_storage::Snapshot;

use crate::rules::due::Due;

/// How often a disk without room is looked at again.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long after a snapshot that was to make room the next one is tried.
const COMPACT_AGAIN: Duration = Duration::from_secs(1);
/// Each wait is twice as long as the one before, up to this.
const COMPACT_AGAIN_MAX: Duration = Duration::from_secs(32);

/// How far the log writer came with its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persisted {
    /// Everything is on disk.
    All,
    /// Terms and votes are; something else waits for room.
    HardState,
    /// Not even those fit.
    Nothing,
}

/// What the log writer did.
#[derive(Clone, Debug)]
pub(crate) struct WriteReport {
    pub(crate) persisted: Persisted,
    /// The newest snapshot it made current.
    pub(crate) snapshot: Option<Snapshot>,
    /// Whether the disk has room beyond the reserve.
    pub(crate) has_room: bool,
    /// How many bytes of the log were written.
    pub(crate) log_bytes: u64,
}

/// This peer's own disk.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    /// When to look again; `None` as long as there is room.
    look_at: Option<Instant>,
    /// When to make room with a snapshot, unless there is room by then; and how long to wait after
    /// that one.
    compact_at: Option<(Instant, Duration)>,
    /// How many bytes of the log were written since the last snapshot.
    pub(crate) log_bytes: u64,
}

impl DiskSpace {
    pub(crate) fn has_room(&self) -> bool {
        self.look_at.is_none()
    }

    /// The log writer looked at the disk. Returns whether that is news.
    pub(crate) fn set_room(&mut self, has_room: bool, now: Instant) -> bool {
        let before = self.has_room();
        self.look_at = (!has_room).then_some(now + LOOK_EVERY);
        if has_room != before {
            // Not before what is under way has come: only with nothing behind it a snapshot can replace
            // the whole log.
            self.compact_at = (!has_room).then_some((now + LOOK_EVERY, COMPACT_AGAIN));
        }
        has_room != before
    }

    /// Whether it is time to look at the disk again.
    pub(crate) fn look_due(&self, now: Instant) -> Due<()> {
        match self.look_at {
            Some(at) if at <= now => Due::Now(()),
            Some(at) => Due::At(at),
            None => Due::WhenWoken,
        }
    }

    /// Whether it is time to make room with a snapshot.
    pub(crate) fn compaction_due(&mut self, now: Instant) -> Due<()> {
        match self.compact_at {
            Some((at, wait)) if at <= now => {
                self.compact_at = Some((now + wait, (wait * 2).min(COMPACT_AGAIN_MAX)));
                Due::Now(())
            }
            Some((at, _)) => Due::At(at),
            None => Due::WhenWoken,
        }
    }
}
