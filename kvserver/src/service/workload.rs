//! Distinguishes a leader that is working on a slow command from one that has failed.
//!
//! A request times out after 2 s by default, so that a client soon learns that there is no leader. But a slow command
//! may legitimately take minutes. So while a request is waiting for its reply, the node or gateway that sent it
//! periodically asks the leader for its [`Workload`]. Time in which the leader reports `Working` does not count towards
//! the time-out.
//!
//! The same observations tell the [leader watcher](super::watcher) for how long writes have been stalled.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use oarlock_keyspace::LongCommands;
use oarlock_raft::{Index, Status};
use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::service::timing::FAILOVER_MAX;

/// The method that asks a member for its `Workload`.
pub const KV_WORKLOAD: Method = Method::urgent("Kv.Workload");

/// While writes are blocked behind a slow command, the leader appends a `Stall` entry at this interval. That entry
/// pauses key expiry and extends the leases of popped elements.
pub(super) const STALL_ENTRY_INTERVAL: Duration = Duration::from_secs(2);

/// The leader still counts as working for this long after a slow command, while it encodes the reply and serves the
/// requests that have queued up.
const WIND_DOWN: Duration = Duration::from_secs(1);

/// A slow command may write so much that later entries must wait for a snapshot. So for this long after a slow command,
/// the leader reports `Working` whenever it has unapplied entries.
const AFTERMATH: Duration = Duration::from_secs(60);

/// If a leader has uncommitted entries and commits none of them for this long, it is considered stuck, and reports
/// `NoService`.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// A member's answer to [`KV_WORKLOAD`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Workload {
    /// It does not lead, or it is stuck.
    NoService,
    /// It leads, and no long command holds it up.
    Usual,
    /// It leads, and will answer after a long command.
    Working,
}

impl Wire for Workload {}

impl Workload {
    /// The report for a sender whose requests this node may be delaying deliberately (`is_delayed`). `Usual` then
    /// becomes `Working`, so that those requests do not time out. `NoService` is kept, so that they still time out
    /// during an outage.
    pub(super) fn for_sender(self, is_delayed: bool) -> Self {
        if is_delayed && self == Self::Usual { Self::Working } else { self }
    }
}

/// When this node last saw a slow command. All its groups share this.
#[derive(Debug, Default)]
pub(crate) struct LongWork {
    /// When one of its replicas was last executing a slow command, or ending the pause of key expiry after one.
    own: Mutex<Option<Instant>>,
    /// When a leader last reported that it is working.
    leader_reported_at: Mutex<Option<Instant>>,
}

impl LongWork {
    pub(super) fn note_own(&self, now: Instant) {
        *self.own.lock() = Some(now);
    }

    pub(super) fn note_working_leader(&self) {
        *self.leader_reported_at.lock() = Some(Instant::now());
    }

    /// See [`Store::is_working_long`](crate::resp::Store::is_working_long). A leader's `Working` report stays valid for
    /// as long as a failover may take, because no leader can renew the report during an election.
    pub(crate) fn are_recent(&self) -> bool {
        self.is_own_within(WIND_DOWN)
            || self.leader_reported_at.lock().is_some_and(|at| at.elapsed() < FAILOVER_MAX)
    }

    fn is_own_within(&self, time: Duration) -> bool {
        self.own.lock().is_some_and(|at| at.elapsed() < time)
    }
}

/// What one replica is busy with. The leader watcher keeps it up to date.
pub(crate) struct WorkloadWatch {
    pub(crate) commands: Arc<LongCommands>,
    pub(crate) long_work: Arc<LongWork>,
    /// Counts the pending slow commands. Each request that is waiting for a slow-command slot, or is running in one,
    /// holds a clone of this `Arc`.
    pub(super) claims: Arc<()>,
    /// Whether this leader has appended a `Stall` entry since the last slow command ended.
    pub(super) has_noted_stall: AtomicBool,
    /// No other lock is taken under this one.
    activity: Mutex<Activity>,
}

#[derive(Default)]
struct Activity {
    /// A request of this leader that holds a slow-command slot, from its start to its reply.
    slow_request: Observed<()>,
    command: Observed<(u64, &'static str)>,
    /// The applied index, while entries wait for the applier.
    applying: Observed<Index>,
    /// The commit index, while entries wait for a majority.
    committing: Observed<Index>,
}

/// A value, and the time since which it has not changed.
#[derive(Default)]
struct Observed<T>(Option<(T, Instant)>);

impl<T: Copy + PartialEq> Observed<T> {
    fn observe(&mut self, value: Option<T>, now: Instant) {
        let since = self.0.filter(|(earlier, _)| Some(*earlier) == value).map_or(now, |(_, at)| at);
        self.0 = value.map(|value| (value, since));
    }

    fn duration(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }
}

impl WorkloadWatch {
    pub(crate) fn new(commands: Arc<LongCommands>, long_work: Arc<LongWork>) -> Arc<Self> {
        Arc::new(Self {
            commands,
            long_work,
            claims: Arc::default(),
            has_noted_stall: false.into(),
            activity: Mutex::default(),
        })
    }

    pub(super) fn observe(&self, status: &Status, now: Instant) {
        let Status { last_applied, commit_index, last_index, .. } = *status;
        let command = self.commands.running();
        if command.is_some() {
            self.long_work.note_own(now);
        }

        let mut activity = self.activity.lock();
        activity.command.observe(command, now);
        activity.applying.observe((last_applied < commit_index).then_some(last_applied), now);
        activity.committing.observe((commit_index < last_index).then_some(commit_index), now);
    }

    /// The name of the long command that this replica is executing, and for how long it has done so.
    pub(crate) fn long_command(&self) -> Option<(&'static str, Duration)> {
        let ((_, name), since) = self.activity.lock().command.0?;
        Some((name, since.elapsed()))
    }

    /// Records the start or the end of a request that holds a slow-command slot.
    pub(super) fn set_slow_request(&self, is_under_way: bool) {
        self.activity.lock().slow_request.observe(is_under_way.then_some(()), Instant::now());
    }

    pub(super) fn has_slow_request(&self) -> bool {
        self.activity.lock().slow_request.0.is_some()
    }

    /// For how long writes have waited behind one request, command or entry.
    pub(super) fn stalled_for(&self) -> Duration {
        let activity = self.activity.lock();
        activity
            .applying
            .duration()
            .max(activity.command.duration())
            .max(activity.slow_request.duration())
    }

    /// For how long entries have waited for a majority, while none was committed.
    pub(super) fn uncommitted_for(&self) -> Duration {
        self.activity.lock().committing.duration()
    }

    /// Computes the workload of this replica, which is the leader and has the Raft `status`. `has_pieces` says whether
    /// the state holds pieces of a large request. If so, the applier may be busy decoding that request, even if an
    /// earlier leader appended it.
    pub(super) fn as_leader(&self, status: &Status, has_pieces: bool) -> Workload {
        // Check for a recent slow command before checking for a stuck leader. The followers execute the same slow
        // command, and meanwhile accept only as many entries as their memory allows. So a lack of commits is expected
        // then.
        let is_stuck = self.uncommitted_for() >= STUCK_AFTER;
        let has_entries = status.last_applied < status.last_index;
        if self.long_work.is_own_within(WIND_DOWN) {
            Workload::Working
        } else if is_stuck || !status.has_room {
            Workload::NoService
        } else if Arc::strong_count(&self.claims) > 1
            || (has_entries && (has_pieces || self.long_work.is_own_within(AFTERMATH)))
        {
            Workload::Working
        } else {
            Workload::Usual
        }
    }
}
