//! Finds the reads that must wait for a write in doubt.
//!
//! A leader may be confirmed by a majority and yet commit nothing, as when the disks are slow. A client whose write has
//! timed out could then read the old value, and see its write take effect much later. So a write that has been in the
//! log for [`OVERDUE_AFTER`] without a commit holds up the reads that may touch its keys. Other reads are served.
//!
//! Full disks are the exception, because they may last for days: no read waits then.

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

/// A write in doubt is in the log 3 s after its error, or never. With this, a read sees it after 5 s.
const OVERDUE_AFTER: Duration = Duration::from_millis(1500);

/// A set of keys, without their databases. `None` stands for all keys.
type Keys = Option<BTreeSet<Vec<u8>>>;

/// The overdue writes in one leader's log.
pub(crate) struct WritesInDoubt {
    replicated: Replicated<KvMachine>,
    ops_of_shard_command: CommandOps,
    /// No write can be overdue before this time, so most reads need not take Raft's lock to find out.
    none_before: Mutex<Instant>,
    /// The first and the last overdue entry when a read last looked, and the keys of all overdue entries then.
    written: Mutex<Option<([EntryId; 2], Keys)>>,
}

impl WritesInDoubt {
    pub(crate) fn new(replicated: Replicated<KvMachine>, ops_of_shard_command: CommandOps) -> Self {
        replicated.track_overdue(is_of_client, OVERDUE_AFTER);
        let none_before = Mutex::new(Instant::now());
        Self { replicated, ops_of_shard_command, none_before, written: Mutex::default() }
    }

    /// Whether the result of `read` may depend on a write that is overdue `now`.
    pub(super) fn may_affect(&self, read: &ServiceRequest, now: Instant) -> bool {
        if now < *self.none_before.lock() {
            return false;
        }
        let (overdue, none_before) = self.replicated.overdue_entries();
        *self.none_before.lock() = none_before;
        let (Some(first), Some(last)) = (overdue.first(), overdue.last()) else { return false };
        let Some(read_keys) = self.keys_of_action(&read.action) else { return true };

        let span = [first.id, last.id];
        let mut written = self.written.lock();
        written.take_if(|(known_span, _)| *known_span != span);
        let (_, keys) = written.get_or_insert_with(|| (span, self.keys_of_entries(&overdue)));
        keys.as_ref().is_none_or(|keys| !keys.is_disjoint(&read_keys))
    }

    fn keys_of_entries(&self, entries: &[Entry]) -> Keys {
        let mut keys = BTreeSet::new();
        for entry in entries {
            // A piece of a long request cannot be decoded alone.
            if Maintenance::is_in(&entry.data) {
                return None;
            }
            let request: Request = codec::decode_as::<AnyLength, _>(&entry.data).ok()?;
            keys.extend(self.keys_of_action(&ServiceRequest::of_entry(request).action)?);
        }
        Some(keys)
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

/// Whether `op` is a script, or a `SORT`, whose patterns stand for keys.
fn may_touch_unnamed_keys(op: &Op) -> bool {
    let command = op.words().and_then(|words| DATA_COMMANDS.resolve(words).ok());
    command
        .is_some_and(|it| it.group == Group::Scripting || it.routing == Routing::ByKeysAndPatterns)
}
