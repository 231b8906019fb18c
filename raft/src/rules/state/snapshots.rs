//! This peer's own snapshots: when one is due, and what becomes of it while commands go on being
//! applied. At most one is under way.
//!
//! The order: the state is frozen at an index; it is written aside, by another thread if it is large;
//! the log is compacted up to that index, and the log writer makes the snapshot current, in one
//! record; then the state machine is told. Entries behind the index are applied all the while: they
//! stay in the log, whose new start is the index and nothing later. If a leader's snapshot comes in
//! between it is the newer one, since it reaches beyond the commit index of this peer: ours is dropped.

use std::time::{Duration, Instant};

use oarlock_storage::Snapshot;

use crate::rules::Due;
use crate::types::{EntryId, Index, Term};

/// How long after one that could not be written the next is tried.
pub(crate) const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Why a snapshot is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotReason {
    /// The log behind the last one has more bytes than this.
    LogIsLong { limit: u64 },
    /// The disk is full, and with no entry behind it a snapshot can replace the whole log.
    DiskIsFull,
    /// The embedding program asked for one.
    Asked,
}

/// How far it has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    None,
    /// It is written aside, up to this index.
    Written(Index),
    /// The log writer is to make it current, and then the state machine wants to know.
    OnItsWay(Index),
}

/// The snapshots that a peer has, writes and receives.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The current one; behind the log's base while a newer one is on its way to the disk.
    pub(crate) current: Option<Snapshot>,
    /// The one that a leader is sending.
    pub(crate) incoming: Option<Incoming>,
    pub(crate) own: OwnSnapshot,
}

/// A piece of a snapshot at a time: what this follower has of the one a leader is sending.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) term: Term,
    pub(crate) last_included: EntryId,
    /// The offset of the next piece, in bytes.
    pub(crate) wants: u64,
}

/// A snapshot of this peer's own state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnSnapshot {
    stage: Stage,
    /// Since one could not be written: when the next is tried.
    again_at: Option<Instant>,
    /// Since a follower needs the log: when the next is tried, and why.
    pub(crate) postponed: Option<(SnapshotReason, Instant)>,
    /// How many attempts in a row have failed.
    pub(crate) failures: u32,
    /// The embedding program asked for a snapshot that covers this index, and none has been begun since.
    pub(crate) asked: Option<Index>,
}

impl OwnSnapshot {
    /// Whether one may begin, for this reason.
    pub(crate) fn may_begin(&self, why: SnapshotReason, now: Instant) -> bool {
        let is_time = why == SnapshotReason::Asked || self.again_at.is_none_or(|at| now >= at);
        self.stage == Stage::None && is_time
    }

    /// When the one that was postponed is tried again.
    pub(crate) fn postponed_due(&self, now: Instant) -> Due<SnapshotReason> {
        match self.postponed {
            Some((why, at)) if now >= at => Due::Now(why),
            Some((_, at)) => Due::At(at),
            None => Due::WhenWoken,
        }
    }

    /// Whether one is to be begun that was asked for, now that everything up to `applied` is in it. Says so once.
    pub(crate) fn take_asked(&mut self, applied: Index) -> bool {
        let is_due = self.stage == Stage::None && self.asked.is_some_and(|index| index <= applied);
        if is_due {
            self.asked = None;
        }
        is_due
    }

    /// One begins up to `index`. Returns whether it may go on from the current snapshot: that one's files may be damaged by now,
    /// and then each attempt would fail. But if it is space that is wanting, all takes more than a part does.
    pub(crate) fn begin(&mut self, index: Index) -> bool {
        self.stage = Stage::Written(index);
        self.failures.is_multiple_of(2)
    }

    /// The snapshot up to `index` is written aside. With `tell` the log writer is to make it current, and then the state
    /// machine wants to know.
    pub(crate) fn written(&mut self, index: Index, tell: bool) {
        assert_eq!(self.stage, Stage::Written(index), "one at a time");
        let stage = if tell { Stage::OnItsWay(index) } else { Stage::None };
        *self = Self { stage, asked: self.asked, ..Self::default() };
    }

    /// The index of the snapshot that the log writer is to make current.
    pub(crate) fn on_its_way(&self) -> Option<Index> {
        match self.stage {
            Stage::OnItsWay(index) => Some(index),
            Stage::None | Stage::Written(_) => None,
        }
    }

    /// The state machine is told.
    pub(crate) fn told(&mut self) {
        self.stage = Stage::None;
    }

    /// The snapshot could not be written, or is of no use, as one up to `base` is there. Else the next is tried a little later.
    pub(crate) fn failed(&mut self, base: Index, now: Instant) {
        let Stage::Written(index) = self.stage else { panic!("none is under way: {self:?}") };
        let is_wanted = index > base;
        self.stage = Stage::None;
        self.failures += u32::from(is_wanted);
        self.again_at = is_wanted.then(|| now + AGAIN_AFTER);
    }
}
