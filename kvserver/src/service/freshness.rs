//! Decides whether this node's replica of a group is up to date enough to be relied on. The leader watcher thread
//! re-evaluates this several times per second.
//!
//! A replica is *out of step* (`Freshness::Stalled`) if it is in quarantine because its digest differs from the
//! majority's. It is also out of step if its commit index has been stuck behind its leader's for half a second
//! (`raft/src/rules/state/stall.rs`). `kvserver/cluster/src/node/mod.rs` lists everything that a node reads from its own replica,
//! and why each use is safe.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use oarlock_raft::{Index, Replicated};

use crate::machine::KvMachine;

/// A replica is out of step once its commit index has been stalled for this long.
const STALL_MAX: Duration = Duration::from_millis(500);

/// A replica is late if it has not applied an entry this long after learning that the entry is committed.
const LAG_MAX: Duration = Duration::from_secs(2);

/// The most time that one call of `advance` adds to a [`Stopwatch`]. A longer interval between two calls means that the
/// process was paused.
const ADVANCE_MAX: Duration = Duration::from_millis(500);

/// How well a replica keeps up with its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Its state includes all acknowledged writes, except possibly the most recent ones.
    Current,
    /// It applies entries seconds after their commit, or has had no contact with a leader for a whole request timeout.
    Late,
    /// It is in contact with a leader but does not get the committed entries, because its disk is full or it is
    /// receiving a snapshot. A replica in quarantine also has this state.
    Stalled,
}

impl Freshness {
    pub(crate) fn is_current(self) -> bool {
        self == Self::Current
    }
}

/// A [`Freshness`] that any thread can read without a lock.
#[derive(Default)]
pub(crate) struct SharedFreshness(AtomicU8);

impl SharedFreshness {
    pub(crate) fn get(&self) -> Freshness {
        [Freshness::Current, Freshness::Late, Freshness::Stalled]
            [usize::from(self.0.load(Ordering::Acquire))]
    }

    pub(super) fn set(&self, freshness: Freshness) {
        self.0.store(freshness as u8, Ordering::Release);
    }
}

/// Measures elapsed time, but counts at most `ADVANCE_MAX` of a period in which this process was paused. A node that
/// has just resumed has had no chance to hear from the other nodes, so it must not conclude that they have timed out.
#[derive(Default)]
pub(super) struct Stopwatch {
    elapsed: Duration,
    advanced_at: Option<Instant>,
}

impl Stopwatch {
    /// Adds the time since the last call, and returns the sum.
    pub(super) fn advance(&mut self, now: Instant) -> Duration {
        let before = self.advanced_at.replace(now).unwrap_or(now);
        self.elapsed += now.saturating_duration_since(before).min(ADVANCE_MAX);
        self.elapsed
    }

    /// Skips the time since the last call without counting it.
    fn skip_to(&mut self, now: Instant) {
        self.advanced_at = Some(now);
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.elapsed
    }
}

/// Determines the [`Freshness`] of one replica.
pub(super) struct FreshnessMonitor {
    request_timeout: Duration,
    freshness: Freshness,
    /// Samples of the leader's commit index that are younger than [`LAG_MAX`], the oldest first.
    recent_commits: VecDeque<(Instant, Index)>,
    /// The highest commit index that was sampled at least `LAG_MAX` ago. The replica is `Late` if it has not applied
    /// this index yet.
    due_index: Index,
    /// For how long the replica has been unable to receive entries, because it has no contact with a leader, is
    /// stalled, or is in quarantine. The replica's copy of the ACL may be out of date by this much time.
    without_entries: Stopwatch,
    /// Like `without_entries`, but it does not run while a large message is arriving from the leader's node. This
    /// stopwatch decides when subscribers are disconnected. A slow link is no reason to disconnect them, because they
    /// will still get every pub/sub message.
    cut_off: Stopwatch,
}

impl FreshnessMonitor {
    pub(super) fn new(request_timeout: Duration) -> Self {
        Self {
            request_timeout,
            freshness: Freshness::Current,
            recent_commits: VecDeque::new(),
            due_index: 0,
            without_entries: Stopwatch::default(),
            cut_off: Stopwatch::default(),
        }
    }

    /// Samples the replica's state, and returns its current `Freshness`. Call it several times per second.
    pub(super) fn evaluate(&mut self, member: &Replicated<KvMachine>, now: Instant) -> Freshness {
        let status = member.status();
        let stall = member.raft().stall();
        let is_quarantined = member.is_quarantined();

        // A learner that is cut off still remembers its leader's id, so use `hears_leader` instead of `status.leader`.
        let has_stalled = stall.is_some_and(|stall| stall.duration >= STALL_MAX);
        let gets_entries = member.raft().hears_leader() && !has_stalled && !is_quarantined;
        let is_receiving =
            member.raft().is_receiving_from_leader() && status.has_room && !is_quarantined;
        self.advance_stopwatches(gets_entries, is_receiving, now);

        let committed = stall.map_or(status.commit_index, |stall| stall.leader_commit);
        let lags = status.last_applied < self.sample_commit(committed, now);

        // A replica becomes `Stalled` only while it knows a leader. But if it is already `Stalled`, it stays so when
        // the leader disappears, because it has still not caught up.
        let may_stall = status.leader.is_some() || self.freshness == Freshness::Stalled;
        self.freshness = if is_quarantined || (has_stalled && may_stall) {
            Freshness::Stalled
        } else if lags || self.may_be_stale() {
            Freshness::Late
        } else {
            Freshness::Current
        };
        self.freshness
    }

    fn advance_stopwatches(&mut self, gets_entries: bool, is_receiving: bool, now: Instant) {
        if gets_entries {
            self.without_entries = Stopwatch::default();
            self.cut_off = Stopwatch::default();
        }
        if is_receiving {
            self.cut_off.skip_to(now);
        }
        self.without_entries.advance(now);
        self.cut_off.advance(now);
    }

    /// Whether the replica may have been missing new entries for a whole request timeout.
    fn may_be_stale(&self) -> bool {
        self.without_entries.elapsed() >= self.request_timeout
    }

    /// Like [`may_be_stale`](Self::may_be_stale), but a slow transfer does not count.
    pub(super) fn is_left_behind(&self) -> bool {
        self.cut_off.elapsed() >= self.request_timeout
    }

    /// Records the commit index at `now`. Returns the highest index that has been committed for at least [`LAG_MAX`].
    fn sample_commit(&mut self, committed: Index, now: Instant) -> Index {
        self.recent_commits.push_back((now, committed));
        while let Some(&(at, index)) = self.recent_commits.front()
            && now - at >= LAG_MAX
        {
            self.due_index = self.due_index.max(index);
            self.recent_commits.pop_front();
        }
        self.due_index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_transfer_makes_a_member_stale_but_keeps_its_subscribers() {
        let mut monitor = FreshnessMonitor::new(4 * ADVANCE_MAX);
        let began = Instant::now();
        for nth in 0..=4 {
            monitor.advance_stopwatches(false, true, began + nth * ADVANCE_MAX);
        }
        assert!(monitor.may_be_stale(), "a revoked permission must end MONITOR in time");
        assert!(!monitor.is_left_behind());

        for nth in 5..=8 {
            monitor.advance_stopwatches(false, false, began + nth * ADVANCE_MAX);
        }
        assert!(monitor.is_left_behind());
    }
}
