//! Finds the reads that must wait for a write *in doubt*: a write that is in the leader's log, but has remained
//! uncommitted for unusually long.
//!
//! A majority may keep confirming a leader that cannot commit anything, for example because the followers' disks are
//! slow. A client whose write has timed out could then read the old value, and see its write take effect much later. To
//! prevent that, a write that is still uncommitted after [`OVERDUE_AFTER`] is *overdue*, and blocks the reads that may
//! touch its keys. Other reads are served.
//!
//! No read is blocked while the disks are full, because that condition may last for days.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{DATA_COMMANDS, Group, Routing};
use oarlock_keyspace::{Op, keys_of};
use oarlock_raft::{Entry, EntryId, Replicated};
use oarlock_rpc::codec;
use parking_lot::Mutex;

use crate::machine::KvMachine;
use crate::machine::sharded::CommandOps;
use crate::service::logged::is_of_client;
use crate::service::maintenance::Maintenance;
use crate::service::messages::{AnyLength, Request};
use crate::service::request::{Action, ServiceRequest};
use crate::service::timing::TICK;

/// The time after which an uncommitted write blocks reads of its keys. It follows from this guarantee: if a write fails
/// with an error but takes effect anyway, a read that begins 5 s after the error sees it.
///
/// Of those 5 s, the write may spend 3 s in the network, and [1 s](super::timing::QUEUE_WAIT_MAX) in the leader's
/// queue. The remaining second must cover this constant, plus the 50 ms for which the list of overdue writes is cached.
const OVERDUE_AFTER: Duration = Duration::from_millis(900);

/// How long one attempt of a read may wait for an overdue write. It is longer than the default request timeout, so that
/// the read normally needs no retry. A retry would also have to wait for the writes that have become overdue meanwhile,
/// so it might never be served while commits are slow.
pub(super) const READ_WAIT_MAX: Duration = Duration::from_secs(3);

/// A set of keys, without their databases. `None` stands for all keys.
type Keys = Option<BTreeSet<Vec<u8>>>;

/// The overdue writes in one leader's log.
pub(crate) struct WritesInDoubt {
    replicated: Replicated<KvMachine>,
    ops_of_shard_command: CommandOps,
    /// Locked before Raft's state.
    overdue: Mutex<Overdue>,
}

/// The cached result of the last scan of the log.
#[derive(Default)]
struct Overdue {
    /// Reads use the cached result until this time, because a scan takes Raft's lock and copies every overdue entry.
    valid_until: Option<Instant>,
    first: Option<EntryId>,
    last: Option<EntryId>,
    count: usize,
    keys: Keys,
}

impl WritesInDoubt {
    pub(crate) fn new(replicated: Replicated<KvMachine>, ops_of_shard_command: CommandOps) -> Self {
        replicated.track_overdue(is_of_client, OVERDUE_AFTER);
        Self { replicated, ops_of_shard_command, overdue: Mutex::default() }
    }

    /// Whether `read` must wait for a write that is overdue `now`.
    ///
    /// `awaited` records the last entry that was overdue when the read began to wait. The caller passes the same
    /// variable to each later check of this read. Once that entry is committed, the read proceeds even if later entries
    /// are overdue. Otherwise a steady stream of slow writes would block the read until its deadline.
    pub(super) fn holds(
        &self,
        read: &ServiceRequest,
        awaited: &mut Option<EntryId>,
        now: Instant,
    ) -> bool {
        let mut overdue = self.overdue.lock();
        if overdue.valid_until < Some(now) {
            self.update(&mut overdue);
            overdue.valid_until = Some(now + TICK / 4);
        }
        let Some(first) = overdue.first else { return false };
        if awaited.is_some_and(|last| last.index < first.index) {
            return false;
        }

        let keys = overdue.keys.as_ref().zip(self.keys_of_action(&read.action));
        let may_conflict = keys.is_none_or(|(written, read)| !written.is_disjoint(&read));
        if may_conflict && awaited.is_none() {
            *awaited = overdue.last;
        }
        may_conflict
    }

    /// Refreshes the cached set of keys that the overdue entries may write. If the first overdue entry is still the
    /// same, the list can only have grown, so only the new entries are decoded.
    fn update(&self, overdue: &mut Overdue) {
        let entries = self.replicated.overdue_entries();
        let first = entries.first().map(|entry| entry.id);
        if first != overdue.first {
            *overdue = Overdue { first, keys: Some(BTreeSet::new()), ..Overdue::default() };
        }
        for entry in entries.iter().skip(overdue.count) {
            overdue.keys = overdue.keys.take().and_then(|mut keys| {
                keys.extend(self.keys_of_entry(entry)?);
                Some(keys)
            });
        }
        overdue.last = entries.last().map(|entry| entry.id);
        overdue.count = entries.len();
    }

    fn keys_of_entry(&self, entry: &Entry) -> Keys {
        // A piece of a long request cannot be decoded alone.
        if Maintenance::is_in(&entry.data) {
            return None;
        }
        let request: Request = codec::decode_as::<AnyLength, _>(&entry.data).ok()?;
        self.keys_of_action(&ServiceRequest::from_entry(request).action)
    }

    fn keys_of_action(&self, action: &Action) -> Keys {
        match action {
            Action::Execute(ops) => keys_of_ops(ops),
            Action::CallShard { command, .. } => {
                keys_of_ops(&(self.ops_of_shard_command)(command)?)
            }
            Action::AskReadIndex | Action::RaiseLevel { .. } => None,
        }
    }
}

fn keys_of_ops(ops: &[Op]) -> Keys {
    let mut keys = BTreeSet::new();
    for op in ops {
        let named = keys_of(op);
        // An operation without keys may concern a whole database, the settings or the users.
        let touches_no_key = matches!(op, Op::Index | Op::IfUnchanged { .. });
        if (named.is_empty() && !touches_no_key) || may_touch_unnamed_keys(op) {
            return None;
        }
        keys.extend(named.into_iter().map(<[u8]>::to_vec));
    }
    Some(keys)
}

/// Whether `op` may access keys that it does not name. That is true of a script, and of `SORT`, whose `BY` and `GET`
/// patterns expand to other keys.
fn may_touch_unnamed_keys(op: &Op) -> bool {
    let command = op.words().and_then(|words| DATA_COMMANDS.resolve(words).ok());
    command
        .is_some_and(|it| it.group == Group::Scripting || it.routing == Routing::ByKeysAndPatterns)
}
