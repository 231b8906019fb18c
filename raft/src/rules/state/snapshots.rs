//! The state of a peer's snapshots: the current one, an incoming one, and its own next one.
//!
//! A peer takes at most one snapshot at a time, in these steps:
//! 1. The applier freezes the state at an index.
//! 2. The state is written to a staged snapshot, by the snapshot thread if it is large.
//! 3. The log is compacted up to that index, and the log writer makes the snapshot current with a
//!    single record.
//! 4. The state machine is notified.
//!
//! Later entries are applied throughout, and stay in the log. If a leader's snapshot arrives in
//! between, this peer's own is dropped: the leader's reaches beyond this peer's commit index, so it
//! is the newer one.

use std::time::{Duration, Instant};

use oarlock_storage::Snapshot;

use crate::rules::Due;
use crate::types::{EntryId, Index, Term};

/// How long to wait after a failed snapshot before the next attempt.
pub(crate) const RETRY_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Why a snapshot is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SnapshotReason {
    /// The log after the last snapshot has more than `limit` bytes.
    LogIsLong { limit: u64 },
    /// The entries that were applied since the last snapshot use too much memory or disk space, or
    /// would take too long to replay. This reason also applies if a snapshot would free much disk
    /// space.
    ///
    /// `limit` is the log's size limit, as in `LogIsLong`. `is_retry` says whether the last attempt
    /// to take a snapshot has failed.
    Costly { limit: u64, is_retry: bool },
    /// The disk is full, and a snapshot at the last entry can replace the whole log.
    DiskIsFull,
    /// The embedding program asked for one.
    Asked,
}

impl SnapshotReason {
    /// Returns the log's size limit if a snapshot with this reason may be postponed or throttled
    /// while the log grows. Returns `None` if the snapshot is urgent.
    pub(crate) fn log_limit(self) -> Option<u64> {
        match self {
            Self::LogIsLong { limit } | Self::Costly { limit, is_retry: false } => Some(limit),
            Self::Costly { is_retry: true, .. } | Self::DiskIsFull | Self::Asked => None,
        }
    }

    /// Whether disk space may be so short that only an incremental snapshot fits.
    pub(crate) fn is_room_short(self) -> bool {
        matches!(self, Self::DiskIsFull | Self::Costly { is_retry: true, .. })
    }
}

/// How far this peer's own snapshot has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    None,
    /// The snapshot up to this index is being written.
    Writing(Index),
    /// The snapshot waits for the log writer to make it current. Then the state machine is
    /// notified.
    Publishing(Index),
}

/// The snapshots that a peer has, writes and receives.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshots {
    /// The current snapshot. It is older than the log's base while a newer one is being written.
    pub(crate) current: Option<Snapshot>,
    /// The snapshot that a leader is sending.
    pub(crate) incoming: Option<Incoming>,
    pub(crate) own: OwnSnapshot,
}

/// How much of a leader's snapshot this follower has received.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Incoming {
    pub(crate) term: Term,
    pub(crate) last_included: EntryId,
    /// The offset of the next chunk, in bytes.
    pub(crate) wants: u64,
}

/// A snapshot of this peer's own state.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct OwnSnapshot {
    stage: Stage,
    /// After a failed snapshot, the time of the next attempt.
    retry_at: Option<Instant>,
    /// A snapshot that was put off because a follower needs the log: its reason, and the time of
    /// the next attempt.
    pub(crate) postponed: Option<(SnapshotReason, Instant)>,
    /// How many attempts in a row have failed.
    pub(crate) failures: u32,
    /// The index that a requested snapshot must cover, until that snapshot begins.
    pub(crate) asked: Option<Index>,
}

impl OwnSnapshot {
    /// Whether a snapshot may begin for this reason.
    pub(crate) fn may_begin(&self, why: SnapshotReason, now: Instant) -> bool {
        let is_time = why == SnapshotReason::Asked || self.retry_at.is_none_or(|at| now >= at);
        self.stage == Stage::None && is_time
    }

    /// Whether a snapshot is being written or published.
    pub(crate) fn is_under_way(&self) -> bool {
        self.stage != Stage::None
    }

    /// When the next snapshot may begin.
    pub(crate) fn attempt_due(&self, now: Instant) -> Due<()> {
        match self.retry_at {
            _ if self.is_under_way() => Due::WhenWoken,
            Some(at) if now < at => Due::At(at),
            _ => Due::Now(()),
        }
    }

    /// When to retry the postponed snapshot.
    pub(crate) fn postponed_due(&self, now: Instant) -> Due<SnapshotReason> {
        match self.postponed {
            Some((why, at)) if now >= at => Due::Now(why),
            Some((_, at)) => Due::At(at),
            None => Due::WhenWoken,
        }
    }

    /// Whether a requested snapshot can begin with everything up to `applied`. Returns true once
    /// per request.
    pub(crate) fn take_asked(&mut self, applied: Index) -> bool {
        let is_due = self.stage == Stage::None && self.asked.is_some_and(|index| index <= applied);
        if is_due {
            self.asked = None;
        }
        is_due
    }

    /// Begins a snapshot up to `index`. Returns whether it may reuse files of the current snapshot.
    ///
    /// After failures, the attempts alternate between a full snapshot and an incremental one,
    /// because either kind may be the only one that can succeed. If the current snapshot's files
    /// are damaged, only a full snapshot works. If disk space is short, only an incremental one may
    /// fit.
    ///
    /// For the reason `Costly`, the first retry is the incremental one, because it is quicker and
    /// the applier may be waiting for it.
    pub(crate) fn begin(&mut self, index: Index, why: SnapshotReason) -> bool {
        self.stage = Stage::Writing(index);
        let is_costly_retry = matches!(why, SnapshotReason::Costly { is_retry: true, .. });
        self.failures.is_multiple_of(2) != is_costly_retry
    }

    /// Records that the snapshot up to `index` is staged. With `tell`, the state machine is
    /// notified once the log writer has made the snapshot current.
    pub(crate) fn written(&mut self, index: Index, tell: bool) {
        assert_eq!(self.stage, Stage::Writing(index), "only one snapshot is written at a time");
        let stage = if tell { Stage::Publishing(index) } else { Stage::None };
        *self = Self { stage, asked: self.asked, ..Self::default() };
    }

    /// The index of the snapshot that the log writer is to make current.
    pub(crate) fn publishing_index(&self) -> Option<Index> {
        match self.stage {
            Stage::Publishing(index) => Some(index),
            Stage::None | Stage::Writing(_) => None,
        }
    }

    /// Ends the snapshot, after it has been published or abandoned for a quicker one.
    pub(crate) fn end(&mut self) {
        self.stage = Stage::None;
    }

    /// Ends the snapshot without a result. If the log's `base` has already reached the snapshot's
    /// index, a newer snapshot has made this one unnecessary, which is not a failure. Otherwise the
    /// failure is counted, and the snapshot is retried a little later.
    pub(crate) fn failed(&mut self, base: Index, now: Instant) {
        let Stage::Writing(index) = self.stage else {
            panic!("no snapshot is being written: {self:?}")
        };
        let is_wanted = index > base;
        self.stage = Stage::None;
        self.failures += u32::from(is_wanted);
        self.retry_at = is_wanted.then(|| now + RETRY_AFTER_FAILURE);
    }
}
