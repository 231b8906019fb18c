//! The hooks with which `oarlock-shards` makes the store one of several groups.
//!
//! A group of a sharded store must be able to list the records of a hash slot, to write without the store's session
//! table, and to save its own state in the store's snapshots. In a server, each group also has a [`ShardState`].
//! Requests pass through that shard state before they reach the store, and it checks that the group owns their keys.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::panic::{RefUnwindSafe, UnwindSafe};

use oarlock_keyspace::clock::Timestamp;
use oarlock_keyspace::key::{Key, Kind};
use oarlock_keyspace::{
    Answer, Answers, Database, Keyspace, Level, LogEntry, MovingRecord, Op, Settings, Sharding,
    execute, execute_in_batch,
};
use oarlock_rpc::codec::CodecError;

use super::{KeyCounts, KvMachine, snapshot};
use crate::service::request::{RequestOutcome, ShardCall, Work};

/// A function that validates an encoded command for the `ShardState`. It fails unless this build can decode it.
pub type CommandCheck = fn(&[u8]) -> Result<(), CodecError>;

/// A function that extracts the clients' operations from an encoded command for the `ShardState`. It returns `None` if
/// the command may also touch keys that those operations do not name.
pub type CommandOps = fn(&[u8]) -> Option<Vec<Op>>;

/// The part of a group's replicated state that knows which slots the group owns.
pub trait ShardState: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Applies the `call` in the entry at `index`. A command that fails the
    /// [check](Self::command_check) must have no effect, and be answered with [`Answer::Nil`].
    fn apply(&mut self, store: &mut KvMachine, index: u64, call: ShardCall<'_>) -> Answer;

    /// Answers a `call` that only reads. The function `read` executes operations on the store.
    fn read(
        &self,
        store: &KvMachine,
        read: &dyn Fn(&[Op]) -> Answers,
        call: ShardCall<'_>,
    ) -> Answer;

    /// The check that a command must pass before a leader appends it. By default every command passes.
    fn command_check(&self) -> CommandCheck {
        |_| Ok(())
    }

    /// Returns the function with which a leader finds the keys that a command may touch. The default function reports
    /// that a command may touch any key.
    fn command_ops(&self) -> CommandOps {
        |_| None
    }

    /// Receives the keys of the records that were written, or removed because they had expired.
    fn note(&mut self, keys: &[Key]);

    /// The current sharding information that the keyspace needs.
    fn sharding(&self) -> Sharding;

    /// The number of the group.
    fn group(&self) -> u64 {
        1
    }

    /// The slots that the group has handed over to another group, and has not started deleting.
    fn released_slots(&self) -> Vec<Range<u16>> {
        Vec::new()
    }

    /// Encodes this shard state. The store saves the bytes in its snapshot, in the field called the *extension*.
    fn snapshot_extension(&self) -> Vec<u8>;

    /// Replaces this state by the one in the extension of a snapshot.
    fn restore(&mut self, extension: &[u8]) -> Result<(), String>;
}

impl KvMachine {
    /// The string at `key` in database 0; `None` also if the key holds another type.
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        let value = self.keyspace.get(&Key::new(0, key, None))?;
        (value.kind == Kind::String).then_some(value.bytes)
    }

    /// Iterates over the string keys of database 0 that are in `slots`, with their values. The order is the same on
    /// every replica. If `after` is given, the iteration starts after that key.
    pub fn records<'a>(
        &'a self,
        slots: Range<u16>,
        after: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.keyspace
            .moving_records(slots, after.map(|key| Key::new(0, key, None)))
            .map_while(|(key, value)| Some((key.of_client()?, value)))
            .filter_map(|(key, value)| (value.kind == Kind::String).then_some((key, value.bytes)))
    }
}

#[doc(hidden)]
impl KvMachine {
    /// Executes `ops` for the entry at `index`, without a session. The caller must ensure that a request is executed
    /// only once.
    pub fn execute_at(&mut self, index: u64, ops: &[Op]) -> Answers {
        self.execute_in(index, None, ops)
    }

    /// Like [`execute_at`](Self::execute_at). Long keys and values that lie in `entry` are not copied.
    pub fn execute_in<B: AsRef<[u8]>>(
        &mut self,
        index: u64,
        entry: LogEntry<'_>,
        ops: &[Op<B>],
    ) -> Answers {
        let answers = execute(Database::writing(&mut self.keyspace, index, entry), ops);
        self.publish();
        answers
    }

    /// Removes the tracking ids of the operations that this group does not execute. A log entry lists tracking ids by
    /// operation, to identify the clients that use `CLIENT TRACKING`. `are_executed` has one flag for each operation.
    /// After this call, the remaining ids line up with the executed operations.
    pub fn select_operations(&mut self, mut are_executed: impl Iterator<Item = bool>) {
        self.keyspace.activity.changes.tracking_ids.retain(|_| are_executed.next() == Some(true));
    }

    /// The keyspace, from which a slot migration reads its records.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// The current key counts. They include how many keys have expired, and how many unacknowledged popped elements
    /// have returned to their keys, since this machine was created.
    pub fn key_counts(&self) -> KeyCounts {
        self.key_counts.lock().clone()
    }

    /// Writes or deletes the records of a slot migration, for the entry at `index`.
    pub fn install_at(&mut self, index: u64, records: Vec<MovingRecord>) {
        for record in records {
            self.keyspace.install(index, record);
        }
        self.publish();
    }

    /// Makes this group assign only ids above `last` to new collections and leases. Another group has used the ids up
    /// to `last`, and records that migrate from that group keep their ids.
    pub fn skip_collection_numbers(&mut self, last: u64) {
        self.keyspace.skip_collection_numbers(last);
    }

    /// Adopts `settings`, which come from group 1 (the group that stores the cluster's settings), if they are newer
    /// than this group's copy.
    pub fn adopt_settings(&mut self, settings: Settings) {
        self.keyspace.adopt_settings(settings);
        self.publish();
    }

    /// See [`Keyspace::set_slots_in_motion`].
    pub fn set_slots_in_motion(&mut self, slots_by_group: BTreeMap<u64, u16>) {
        self.keyspace.set_slots_in_motion(slots_by_group);
        self.publish();
    }

    /// Puts `shard_state` in front of this store.
    pub fn set_shard_state(&mut self, shard_state: Box<dyn ShardState>) {
        inform(&mut self.keyspace, &*shard_state);
        self.shard_state = Some(shard_state);
    }

    /// The extension that a snapshot taken now would carry.
    pub fn current_extension(&self) -> Vec<u8> {
        match &self.shard_state {
            Some(shard_state) => shard_state.snapshot_extension(),
            None => self.extension.clone(),
        }
    }

    /// The snapshot extension: the encoded state of a machine that wraps this one. It is the value from the snapshot
    /// that was restored last, unless `set_extension` has replaced it since.
    pub fn extension(&self) -> &[u8] {
        &self.extension
    }

    /// Sets the extra bytes (the *extension*) that future snapshots carry. A store with a `ShardState` ignores them,
    /// and saves the encoded shard state instead.
    pub fn set_extension(&mut self, extension: Vec<u8>) {
        self.extension = extension;
    }

    /// Like [`to_bytes`](Self::to_bytes), with another extension.
    pub fn to_bytes_with(&self, extension: &[u8]) -> Vec<u8> {
        snapshot::encode(&self.sessions, &self.keyspace, extension)
    }

    /// Makes the transactions that have a `WATCH` on a key in `slots` fail. Each watch is identified by a number, and
    /// watches that are created from now on get numbers of at least `first`.
    pub fn reset_watches(&mut self, slots: Range<u16>, first: u64) {
        self.keyspace.reset_watches(slots, first);
    }
}

impl KvMachine {
    /// The check of the shard state's commands. Without a shard state every command passes.
    pub(crate) fn command_check(&self) -> CommandCheck {
        self.shard_state.as_ref().map_or(|_| Ok(()), |shard_state| shard_state.command_check())
    }

    /// Executes the `work` of the entry at `index`. A command for the `ShardState` is passed to it, and other
    /// operations run on the store. Fails for a command that only a newer build can decode.
    pub(super) fn apply_work<B: AsRef<[u8]>>(
        &mut self,
        index: u64,
        work: &Work<'_, B>,
        entry: LogEntry<'_>,
    ) -> Result<Answers, CodecError> {
        // Take the shard state out of the machine for the call, so that it can borrow the machine mutably.
        if let Work::Shard(call) = *work
            && let Some(mut shard_state) = self.shard_state.take()
        {
            let answer = shard_state.apply(self, index, ShardCall { entry, ..call });
            self.set_shard_state(shard_state);
            self.report_written_keys();
            if answer == Answer::Nil {
                self.check_skipped(index, call)?;
            }
            return Ok(vec![answer].into());
        }

        if self.needs_routing(work) {
            return Ok(RequestOutcome::NotRouted { index }.into());
        }
        Ok(execute_on_store(Database::writing(&mut self.keyspace, index, entry), work))
    }

    /// Called when the shard state has answered `call` with `Nil`, which may mean that it could not decode the command
    /// and skipped it. Fails if replicas with a newer build may have executed the command, because this replica would
    /// then diverge from them.
    ///
    /// Above feature level 2, a leader appends only commands that it can decode. A command that this build cannot
    /// decode must therefore come from a newer build. Up to level 2, a leader may append arbitrary bytes that a client
    /// has sent, and all replicas skip those.
    fn check_skipped(&self, index: u64, call: ShardCall<'_>) -> Result<(), CodecError> {
        let Err(error) = self.command_check()(call.command) else { return Ok(()) };
        if self.level() > Level::TWO {
            let reason = format!("it is of a later build ({error})");
            return Err(CodecError::Malformed { type_name: "a command for a group", reason });
        }
        log::warn!(target: "CLNT", "skipped the command in entry {index}: {error}");
        Ok(())
    }

    /// Like [`apply_work`](Self::apply_work), for read-only `work`. TTLs are evaluated at the leader's timestamp
    /// `timestamp`, if there is one.
    pub(super) fn read_work<B: AsRef<[u8]>>(
        &self,
        work: &Work<'_, B>,
        timestamp: Option<&Timestamp>,
    ) -> Answers {
        let data = || self.reading(timestamp);
        match (work, &self.shard_state) {
            (Work::Shard(call), Some(shard_state)) => {
                vec![shard_state.read(self, &|ops| execute(data(), ops), *call)].into()
            }
            _ if self.needs_routing(work) => RequestOutcome::NotRouted { index: 0 }.into(),
            _ => execute_on_store(data(), work),
        }
    }

    /// Whether `work` must be rejected because it has bypassed the router, which sends each key to the group that owns
    /// it. In a sharded cluster, routed operations arrive as commands for the shard state, so any plain operation is
    /// rejected.
    fn needs_routing<B>(&self, work: &Work<'_, B>) -> bool {
        self.keyspace.sharding().is_on && !work.is_empty()
    }

    /// Tells the shard state which records have changed, so that a migration copies them again.
    pub(super) fn report_written_keys(&mut self) {
        if let Some(shard_state) = &mut self.shard_state {
            shard_state.note(&self.keyspace.take_written_keys());
        }
    }
}

/// Copies the sharding information from `shard_state` to `keyspace`.
pub(super) fn inform(keyspace: &mut Keyspace, shard_state: &dyn ShardState) {
    keyspace.set_sharding(shard_state.sharding());
    keyspace.set_group(shard_state.group());
    keyspace.set_released_slots(shard_state.released_slots());
}

fn execute_on_store<B: AsRef<[u8]>>(data: Database<'_>, work: &Work<'_, B>) -> Answers {
    match *work {
        Work::Ops { ops, batch } => execute_in_batch(data, ops, batch),
        Work::Shard(call) => execute_in_batch(data, &[call.to_stray_op()], call.batch),
    }
}
