//! Whether this peer's disk has space for new entries.
//!
//! Storage sets some disk space aside as a *reserve*. It reports the disk as full ("no room") as
//! soon as only the reserve is left.
//!
//! When disks are full, a leader accepts commands only if a majority can still write them. A leader
//! whose own disk is full steps down in favour of a peer with free space. Entries that were already
//! appended are written to the reserve. If the reserve is used up too, those entries wait without
//! being acknowledged, as they would for a slow disk.
//!
//! A leader whose followers are full too remains the leader, so that reads are still served. Peers
//! can elect a leader even if all disks are full, because terms, votes and the new leader's no-op
//! fit in the reserve.

use std::time::{Duration, Instant};

use oarlock_storage::Snapshot;

use crate::rules::due::Due;

/// How often a full disk is checked for room.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The initial wait between snapshots that are taken to make room.
const COMPACT_BACKOFF: Duration = Duration::from_secs(1);
/// The wait doubles each time, up to this limit.
const COMPACT_BACKOFF_MAX: Duration = Duration::from_secs(32);

/// How much of its work the log writer got onto the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persisted {
    /// Everything is on disk.
    All,
    /// The term and the vote are on disk; other steps wait for room.
    HardState,
    /// Not even the term and the vote fit.
    Nothing,
}

/// The log writer's report on one batch of work.
#[derive(Clone, Debug)]
pub(crate) struct WriteReport {
    pub(crate) persisted: Persisted,
    /// The newest snapshot that this work made current.
    pub(crate) snapshot: Option<Snapshot>,
    /// Whether the disk has room beyond the reserve.
    pub(crate) has_room: bool,
    /// How many bytes of the log were written.
    pub(crate) log_bytes: u64,
}

/// The state of this peer's own disk.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    /// When to check for room again; `None` while there is room.
    recheck_at: Option<Instant>,
    /// When to take a snapshot to make room, and how long to wait before the one after it.
    compact_at: Option<(Instant, Duration)>,
    /// How many bytes of the log were written since the last snapshot.
    pub(crate) log_bytes: u64,
}

impl DiskSpace {
    pub(crate) fn has_room(&self) -> bool {
        self.recheck_at.is_none()
    }

    /// Records whether the disk has room. Returns whether that has changed.
    pub(crate) fn set_room(&mut self, has_room: bool, now: Instant) -> bool {
        let previously = self.has_room();
        self.recheck_at = (!has_room).then_some(now + RECHECK_INTERVAL);
        if has_room != previously {
            // Delay the first snapshot until the entries in flight have arrived. A snapshot can
            // replace the whole log only if it includes the very last entry.
            self.compact_at = (!has_room).then_some((now + RECHECK_INTERVAL, COMPACT_BACKOFF));
        }
        has_room != previously
    }

    /// Whether it is time to check a full disk for room.
    pub(crate) fn recheck_due(&self, now: Instant) -> Due<()> {
        match self.recheck_at {
            Some(at) if at <= now => Due::Now(()),
            Some(at) => Due::At(at),
            None => Due::WhenWoken,
        }
    }

    /// Whether it is time to make room with a snapshot.
    pub(crate) fn compaction_due(&mut self, now: Instant) -> Due<()> {
        match self.compact_at {
            Some((at, wait)) if at <= now => {
                self.compact_at = Some((now + wait, (wait * 2).min(COMPACT_BACKOFF_MAX)));
                Due::Now(())
            }
            Some((at, _)) => Due::At(at),
            None => Due::WhenWoken,
        }
    }
}
