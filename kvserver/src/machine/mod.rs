//! The replicated state machine: the keyspace, and the session table that makes each request take effect once.
//!
//! The state depends only on the log. For each request, the machine advances the replicated clock to the entry's
//! timestamp, if there is one, and looks the request id up in the session table. A duplicate gets the stored result,
//! and a new request is executed.
//!
//! A request that may be slow is first logged as a *fast attempt*, which has a small work budget. If it exceeds the
//! budget, no result is stored. The leader can therefore log the same request id again as a slow command, with the full
//! budget.
//!
//! The node that received a request has checked its permissions, but that node's copy of the ACL may have been stale.
//! So the request records the ACL version that was used. If the state has a newer version, the machine checks the
//! permissions again before it executes the request.
//!
//! The keyspace is a log-structured merge tree, so freezing the state for a snapshot copies no records.

mod back_pressure;
mod frozen;
mod gauges;
mod kept_answers;
pub(crate) mod log_hook;
mod long_answers;
mod maintenance;
mod reclaim;
pub(crate) mod sharded;
mod snapshot;
mod version_4;
mod view;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fmt, mem};

use oarlock_front_end::listeners::Listeners;
use oarlock_front_end::listeners::audience::Audience;
use oarlock_front_end::listeners::change_feed::ChangeFeed;
use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::clock::{Timestamp, Timing};
use oarlock_keyspace::tree::compaction::{
    DiskRoom, Policy, all_files_kept, files_kept, files_kept_with_background_compaction,
};
use oarlock_keyspace::{
    Answer, Answers, Database, Keyspace, Level, LogEntry, Op, Settings, check_supported,
    execute_in_batch,
};
use oarlock_raft::{
    Entry, EntryId, EntryKind, Frozen, RestoreError, Room, Snapshot, SnapshotMeta, Spill,
    StateMachine, StateView, memory,
};
use oarlock_rpc::codec::{self, CodecError};
use oarlock_sessions::table::{Admission, Limits, Refused, SessionTable};
use oarlock_storage::Payload;
use parking_lot::Mutex;

pub use frozen::FrozenKv;
pub use gauges::Gauges;
pub(crate) use gauges::{PublishedLevel, PublishedMaintenance, PublishedSettings};
pub(crate) use oarlock_front_end::KeyCounts;

use self::kept_answers::KeptAnswers;
use self::reclaim::{Reclaim, Reclaimer};
use crate::service::maintenance::Maintenance;
use crate::service::messages::{AnyLength, REQUEST_BYTES_MAX, Request};
use crate::service::request::{Action, ServiceRequest, Work};
use log_hook::LogHook;
use long_answers::LongAnswers;
use snapshot::Head;
use view::KvView;

/// Up to this state size, the applier thread writes snapshots itself. That is faster than handing such a small state to
/// the snapshot thread.
const SMALL_STATE_BYTES: u64 = 64 << 10;

/// Each timestamped entry removes up to this many expired keys, plus one for each of its operations. That is about a
/// millisecond of work.
const SWEPT_KEYS_PER_ENTRY: usize = 512;

/// The result of applying a request: its answers, or why it was not executed.
pub type ApplyResult = Result<Answers, Refused>;

/// The callback of [`KvMachine::on_timing`].
struct TimingObserver {
    last_reported: Timing,
    report: Box<dyn Fn(Timing) + Send + Sync>,
}

impl fmt::Debug for TimingObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TimingObserver").finish_non_exhaustive()
    }
}

/// The key-value store as a state machine.
#[derive(Debug)]
pub struct KvMachine {
    keyspace: Keyspace,
    sessions: SessionTable<KeptAnswers>,
    long_answers: LongAnswers,
    limits: Limits,
    /// Present if the store is one of several groups that share the slots.
    shard_state: Option<Box<dyn sharded::ShardState>>,
    /// The *snapshot extension*: the encoded state of a machine that wraps this one. It is stored in every snapshot.
    extension: Vec<u8>,
    /// See [`set_keep`](Self::set_keep).
    compaction: Option<Policy>,
    /// Whether a snapshot of the most recently frozen state is being written. If so, `rebase` can switch the tree to
    /// that snapshot once it is published, and free the frozen memory.
    has_frozen: bool,
    /// The free bytes of the disk, and this peer's share of them.
    free_disk_bytes: Option<(u64, u64)>,
    reclaimer: Reclaimer,
    gauges: Arc<Gauges>,
    pub(crate) key_counts: Arc<Mutex<KeyCounts>>,
    /// The settings, for threads that must not wait for the applier.
    pub(crate) published_settings: Arc<PublishedSettings>,
    /// The level, for threads that must not wait for the applier.
    pub(crate) published_level: Arc<PublishedLevel>,
    pub(crate) published_maintenance: Arc<PublishedMaintenance>,
    timing_observer: Option<TimingObserver>,
    audience: Audience,
    /// The log hook for archiving, and this group's number.
    pub(crate) log_hook: Option<(Arc<dyn LogHook>, u64)>,
}

impl Default for KvMachine {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

impl KvMachine {
    /// An empty store.
    pub fn new(limits: Limits) -> Self {
        let mut keyspace = Keyspace::default();
        keyspace.activity.is_on = true;
        Self {
            keyspace,
            sessions: SessionTable::new(limits),
            long_answers: LongAnswers::default(),
            limits,
            shard_state: None,
            extension: Vec::new(),
            compaction: None,
            has_frozen: false,
            free_disk_bytes: None,
            reclaimer: Reclaimer::default(),
            gauges: Arc::default(),
            key_counts: Arc::default(),
            published_settings: Arc::default(),
            published_level: Arc::default(),
            published_maintenance: Arc::default(),
            timing_observer: None,
            audience: Audience::default(),
            log_hook: None,
        }
    }

    /// The feature level at which the next entry is executed. An empty store is at [`Level::ONE`] until it applies a
    /// [`Request::raise_level`].
    pub fn level(&self) -> Level {
        self.keyspace.level()
    }

    /// The settings, which `CONFIG SET` changes.
    pub fn settings(&self) -> &Settings {
        self.keyspace.settings()
    }

    /// The state's time, for a [`NodeClock`](crate::NodeClock).
    pub fn timing(&self) -> Timing {
        self.keyspace.timing()
    }

    /// Calls `tell` whenever an entry or a snapshot changes the [`timing`](Self::timing). The applier
    /// makes the call, so `tell` must not wait.
    pub fn on_timing(&mut self, tell: impl Fn(Timing) + Send + Sync + 'static) {
        self.timing_observer =
            Some(TimingObserver { last_reported: self.timing(), report: Box::new(tell) });
    }

    /// Replaces the compaction policy, which decides how many files of the previous snapshot the next one reuses.
    ///
    /// It is for tests, whose states are so small that the default policy would reuse none.
    #[doc(hidden)]
    pub fn set_keep(&mut self, keep: Policy) {
        self.compaction = Some(keep);
    }

    /// The clients that this machine wakes, for [`Store::listeners`](crate::resp::Store::listeners).
    pub fn listeners(&self) -> Arc<Listeners> {
        Arc::clone(&self.audience.listeners)
    }

    /// Creates this replica's change feed, through which pub/sub messages and changed keys reach the listeners from now
    /// on.
    ///
    /// All Raft groups of a node share one set of listeners (blocked clients, subscribers and tracking clients). Group
    /// 1, which every node has, owns that set and passes `None`. Every other group passes the set as
    /// `first_group_listeners`.
    pub(crate) fn begin_change_feed(
        &mut self,
        first_group_listeners: Option<Arc<Listeners>>,
    ) -> Arc<ChangeFeed> {
        if let Some(listeners) = first_group_listeners {
            self.audience.listeners = listeners;
            self.audience.is_additional_group = true;
        }
        Arc::clone(self.audience.change_feed.insert(Arc::default()))
    }

    /// The numbers that other threads can read.
    pub fn gauges(&self) -> Arc<Gauges> {
        Arc::clone(&self.gauges)
    }

    /// Executes the request in the entry at `index`. A duplicate request gets the results that its session has cached.
    ///
    /// # Panics
    ///
    /// If this build cannot execute the request as other builds do.
    pub fn apply_at(&mut self, index: u64, request: Request) -> ApplyResult {
        self.apply_owned(index, request).unwrap_or_else(|error| panic!("entry {index}: {error}"))
    }

    /// Like [`apply_at`](Self::apply_at), for the request that is encoded as `entry`. Long keys and
    /// values are not copied out of the entry.
    pub fn apply_entry_at(
        &mut self,
        index: u64,
        entry: &Payload,
    ) -> Result<ApplyResult, CodecError> {
        if Maintenance::is_in(entry) && self.level() >= Maintenance::LEVEL {
            return self.apply_maintenance(index, entry);
        }
        self.apply_request_in(index, entry, Some(&Arc::new(entry.clone())))
    }

    /// Applies the request that is encoded as `bytes`. If `bytes` lies within the log entry `entry`, the store can
    /// reference long keys and values in that entry instead of copying them.
    fn apply_request_in(
        &mut self,
        index: u64,
        bytes: &[u8],
        entry: LogEntry<'_>,
    ) -> Result<ApplyResult, CodecError> {
        let request = ServiceRequest::from_entry(decode_request(bytes)?);
        if request.has_outdated_callers(&self.keyspace) {
            drop(request);
            return self.apply_owned(index, codec::decode_as::<AnyLength, _>(bytes)?);
        }
        self.apply_request(index, &request, entry)
    }

    /// Applies a request that owns its keys and values, after rechecking its callers' permissions. The recheck may
    /// modify the operations, which is not possible in a request that borrows from its log entry.
    fn apply_owned(&mut self, index: u64, request: Request) -> Result<ApplyResult, CodecError> {
        let mut request = ServiceRequest::from_entry(request);
        request.check_callers(&self.keyspace);
        self.apply_request(index, &request, None)
    }

    fn apply_request<B: AsRef<[u8]>>(
        &mut self,
        index: u64,
        request: &ServiceRequest<B>,
        entry: LogEntry<'_>,
    ) -> Result<ApplyResult, CodecError> {
        self.audience.begin_entry(&mut self.keyspace, request.callers.as_ref());
        if let Action::RaiseLevel { level, .. } = request.action {
            self.keyspace.raise_level(level);
        } else if let Some(timestamp) = &request.timestamp
            && let Err(refused) = self.advance_clock(index, timestamp, request.list_len())
        {
            self.audience.end_entry(&mut self.keyspace, index);
            return Ok(Err(refused));
        }

        let result = if request.is_tick() || matches!(request.action, Action::RaiseLevel { .. }) {
            Ok(Vec::new().into())
        } else {
            self.execute_once(index, request, entry)?
        };
        self.publish();
        self.audience.end_entry(&mut self.keyspace, index);
        Ok(result)
    }

    /// Executes a client's request, unless its session has seen it before.
    fn execute_once<B: AsRef<[u8]>>(
        &mut self,
        index: u64,
        request: &ServiceRequest<B>,
        entry: LogEntry<'_>,
    ) -> Result<ApplyResult, CodecError> {
        let ServiceRequest { client, number, acked_below, ref batch, .. } = *request;

        self.sessions.lower_bytes_max(self.level().rules().session_bytes_max);
        let admission =
            self.sessions.admit(index, client, number, request.predecessor(), acked_below);
        self.long_answers.acknowledge(client, acked_below);
        Ok(match admission {
            Admission::Remembered(KeptAnswers(answers)) => Ok(answers),
            Admission::Refused(reason) => self.long_answers.get(client, number).ok_or(reason),
            Admission::Execute => {
                if request.takes_slow_slot() {
                    self.long_answers.return_lent_memory(&self.keyspace);
                }
                let answers = self.apply_work(index, &request.work(), entry)?;
                if !batch.as_ref().is_some_and(|batch| batch.is_postponed_fast_attempt(&answers)) {
                    let kept = Some(KeptAnswers(answers.clone()));
                    self.sessions.remember_with(
                        client,
                        number,
                        kept,
                        |number, KeptAnswers(long)| {
                            self.long_answers.keep(client, number, long, &self.keyspace);
                        },
                    );
                }
                Ok(answers)
            }
        })
    }

    /// Advances the replicated clock to `timestamp`.
    ///
    /// A timestamp from an earlier term cannot advance the clock. If its request were executed anyway, the request's
    /// TTLs would count from the clock's old value, and keys would expire too early. The request is therefore refused,
    /// and is retried with a new timestamp.
    fn move_clock(&mut self, timestamp: &Timestamp) -> Result<(), Refused> {
        self.keyspace.clock = self.keyspace.clock.after(timestamp).ok_or(Refused::TooEarly)?;
        Ok(())
    }

    /// Advances the clock to `timestamp`, and does a bounded amount of cleanup. It removes expired keys and hash fields. It
    /// also returns popped elements to their keys if their consumers have not acknowledged them in time.
    fn advance_clock(
        &mut self,
        index: u64,
        timestamp: &Timestamp,
        op_count: usize,
    ) -> Result<(), Refused> {
        self.move_clock(timestamp)?;
        if NodeMistake::DependsOnTheMachine.is_made() {
            self.keyspace.clock.micros += i64::from(std::process::id() % 2);
        }

        self.keyspace.sweep(SWEPT_KEYS_PER_ENTRY + op_count);
        let returned = self.keyspace.return_expired_leases(index, SWEPT_KEYS_PER_ENTRY);
        let fields = self.keyspace.sweep_listings(index, op_count);
        let expired = self.keyspace.take_expired_count();
        if expired > 0 || returned + fields > 0 {
            let mut counts = self.key_counts.lock();
            counts.expired += expired;
            counts.expired_fields += fields as u64;
            counts.returned_elements += returned as u64;
        }
        self.report_written_keys();
        Ok(())
    }

    /// Answers operations that only read, all at the present point of the log.
    ///
    /// # Panics
    ///
    /// If an operation writes: writes must go through the log.
    pub fn read(&self, ops: &[Op]) -> Answers {
        self.read_work(&Work::from_list(ops), None)
    }

    /// Like [`read`](Self::read), at a leader. TTLs are evaluated at the leader's `timestamp`, instead of the
    /// last timestamp in the log.
    pub fn read_at(&self, ops: &[Op], timestamp: &Timestamp) -> Answers {
        self.read_work(&Work::from_list(ops), Some(timestamp))
    }

    /// Like [`read_at`](Self::read_at), but takes a whole request, which also names the users who sent the operations.
    /// Their permissions are checked again if the ACL has changed since the front end checked them.
    pub(crate) fn read_request(
        &self,
        request: &ServiceRequest,
        timestamp: Option<&Timestamp>,
    ) -> Answers {
        let mut request = Cow::Borrowed(request);
        if request.has_outdated_callers(&self.keyspace) {
            request.to_mut().check_callers(&self.keyspace);
        }
        self.read_work(&request.work(), timestamp)
    }

    /// Like [`read_request`](Self::read_request), but only for a cheap read with a short result. Returns `None` if the
    /// request needs more work, or might block on disk I/O.
    pub(crate) fn peek(
        &self,
        request: &ServiceRequest,
        timestamp: Option<&Timestamp>,
    ) -> Option<Answers> {
        let batch = request.batch.as_ref()?;
        let is_in_memory = self.state_bytes()? <= memory::limit().bytes / 2;
        if !is_in_memory
            || self.keyspace.sharding().is_on
            || request.has_outdated_callers(&self.keyspace)
        {
            return None;
        }
        let answers =
            execute_in_batch(self.reading(timestamp).briefly(), request.ops(), Some(batch));
        (!answers.iter().any(Answer::is_postponed)).then_some(answers)
    }

    /// A read-only view of the data. TTLs are evaluated at the leader's `timestamp`, if there is one.
    fn reading(&self, timestamp: Option<&Timestamp>) -> Database<'_> {
        let logged_clock = self.keyspace.clock;
        let clock =
            timestamp.and_then(|timestamp| logged_clock.after(timestamp)).unwrap_or(logged_clock);
        Database::reading(&self.keyspace, clock)
    }

    /// The whole state as bytes. Equal states give equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        snapshot::encode(&self.sessions, &self.keyspace, &self.current_extension())
    }

    /// Replaces the state by the one in `bytes`. An error says what is wrong with the bytes, and leaves
    /// the state as it was.
    pub fn replace_by(&mut self, bytes: &[u8]) -> Result<(), String> {
        let content = Snapshot::new(SnapshotMeta::default(), Arc::new(bytes.to_vec()));
        self.replace(snapshot::decode(&content, self.limits)?, 0)
    }

    /// Like [`replace_by`](Self::replace_by), for a snapshot that storage has verified. Keys and values
    /// are read in place, and not copied.
    pub fn replace_by_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        self.replace(snapshot::open(snapshot, self.limits)?, snapshot.meta.last_included.index)
    }

    fn replace(&mut self, mut state: snapshot::State, index: u64) -> Result<(), String> {
        if let Some(shard_state) = &mut self.shard_state {
            shard_state.restore(&state.extension)?;
            sharded::inform(&mut state.keyspace, &**shard_state);
        }
        state.keyspace.tree.set_spill(self.keyspace.tree.spill());
        state.keyspace.long_commands = Arc::clone(&self.keyspace.long_commands);
        self.long_answers = LongAnswers::default();
        self.sessions = state.sessions;
        self.keyspace = state.keyspace;
        self.keyspace.activity.is_on = true;
        self.audience.skip_to(index);
        self.extension = state.extension;
        self.reclaimer = Reclaimer::new(self.counted_bytes());
        self.publish_waste();
        self.has_frozen = false;
        self.publish();
        Ok(())
    }

    /// Freezes the state, so that another thread can write it while this machine continues to apply entries.
    ///
    /// Freezing is cheap: it copies only the `WATCH` state, and one pointer for each session. `current` is the previous
    /// snapshot, if the new snapshot may reuse its files.
    pub fn freeze_state(&mut self, current: Option<&Snapshot>, room: Room) -> FrozenKv {
        self.freeze_by(files_kept, current, room)
    }

    /// The approximate size of the state if it were written as a single snapshot file.
    fn counted_bytes(&self) -> u64 {
        self.sessions.len_bytes() as u64 + self.keyspace.tree.counted().record_bytes()
    }

    /// Freezes the state for a Raft peer, whose snapshot thread can compact files in the background.
    fn freeze_for_peer(&mut self, current: Option<&Snapshot>, room: Room) -> FrozenKv {
        let snapshot_bytes = current.map_or(0, |snapshot| snapshot.len() as u64);
        let reclaim = self.reclaimer.plan(self.counted_bytes(), snapshot_bytes);
        if !self.level().rules().writes_blocks {
            return self.freeze_state(current, room);
        }
        if let Some((free_bytes, own_bytes)) = self.free_disk_bytes {
            // Normally the free disk space limits the size of a new snapshot file. A snapshot in the older format
            // without blocks must be converted once, by rewriting the whole state. That rewrite is exempt from the
            // limit if the state fits in half of this replica's share of the free space.
            let is_rewritten =
                !self.keyspace.tree.begins_with_blocks() && self.counted_bytes() < own_bytes / 2;
            let room = DiskRoom::new(free_bytes, own_bytes, snapshot_bytes);
            self.keyspace.tree.set_disk_room(if is_rewritten { DiskRoom::UNLIMITED } else { room });
        }
        // If the current snapshot is in the older format without blocks, reuse none of its files. An older release
        // reads the feature level from the first section of a snapshot. That section must show the current level, so
        // that the older release's error can name the release that is required.
        if !self.keyspace.tree.begins_with_blocks() {
            return self.freeze_by(|_, _, _| 0, current, room);
        }

        let policy = match reclaim {
            Reclaim::ByRewrite(_) => files_kept,
            Reclaim::ByCompaction => files_kept_with_background_compaction,
            Reclaim::Later => all_files_kept,
        };
        FrozenKv { reclaim, ..self.freeze_by(policy, current, room) }
    }

    fn freeze_by(&mut self, policy: Policy, current: Option<&Snapshot>, room: Room) -> FrozenKv {
        // If disk space is short, reuse every file, so that the snapshot adds only the changes.
        let policy = match room {
            Room::Enough => self.compaction.unwrap_or(policy),
            Room::Short => all_files_kept,
        };
        let sessions_bytes = self.sessions.len_bytes() as u64;
        let tables = self.keyspace.tree.freeze(current, sessions_bytes, policy);
        self.has_frozen = true;

        let totals = self.keyspace.tree.totals();
        FrozenKv {
            head: Head::new(&self.sessions, &self.keyspace, &self.current_extension()),
            len_hint: sessions_bytes + tables.len_to_write(&totals),
            whole_bytes: sessions_bytes + totals.record_bytes(),
            kept_files: tables.kept_files(),
            reclaim: Reclaim::ByCompaction,
            tables,
        }
    }

    /// Tells the machine that its most recently frozen state has been written as `snapshot`. From now on, the machine
    /// reads those records from the snapshot instead of from memory.
    ///
    /// Returns the memory that held the frozen state. Freeing it may take long.
    pub fn rebase(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        if !mem::take(&mut self.has_frozen) {
            return None;
        }
        self.reclaimer.on_published(snapshot.len() as u64);
        self.publish_waste();
        Some(self.keyspace.tree.rebase_on(snapshot))
    }

    fn publish_waste(&self) {
        let bytes = self.reclaimer.lasting_waste_bytes();
        self.published_maintenance.waste_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Publishes the effects of an entry to other threads. It notifies the listeners, calls the `on_timing` callback if
    /// the clock or the next expiry has changed, and updates the gauges, the settings and the feature level.
    fn publish(&mut self) {
        self.audience.report(&mut self.keyspace);
        if let Some(observer) = &mut self.timing_observer {
            let timing = self.keyspace.timing();
            if mem::replace(&mut observer.last_reported, timing) != timing {
                (observer.report)(timing);
            }
        }

        if self.keyspace.tree.is_counted() {
            let totals = self.keyspace.tree.counted();
            self.key_counts.lock().set_data(totals);
            self.gauges.set_data(totals);
            self.published_maintenance.set(&self.keyspace);
        }
        self.keyspace.fit_usage();
        self.published_settings.set(self.keyspace.settings());
        self.audience.report_settings(self.keyspace.settings());
        self.published_level.set(self.level());
        self.gauges.set_sessions(self.sessions.sessions().len());
    }
}

/// Decodes the request in a log entry. Fails if the request contains an operation that this build does not support,
/// because this replica would then diverge from those that execute it.
fn decode_request(entry: &[u8]) -> Result<Request<&serde_bytes::Bytes>, CodecError> {
    let request: Request<_> = if entry.len() > REQUEST_BYTES_MAX {
        codec::decode_as::<AnyLength, _>(entry)?
    } else {
        codec::decode_as::<Request, _>(entry)?
    };
    check_supported(&request.ops).map_err(|unsupported| CodecError::Malformed {
        type_name: "a request",
        reason: unsupported.to_string(),
    })?;
    Ok(request)
}

impl StateMachine for KvMachine {
    type Command = Request;
    type Output = ApplyResult;

    fn apply(&mut self, id: EntryId, command: Request) -> ApplyResult {
        self.apply_at(id.index, command)
    }

    fn apply_encoded(&mut self, id: EntryId, bytes: &Payload) -> Result<ApplyResult, CodecError> {
        self.apply_entry_at(id.index, bytes)
    }

    fn check_encoded(bytes: &[u8]) -> Result<(), CodecError> {
        if Maintenance::is_in(bytes) {
            return codec::decode_as::<Maintenance, Maintenance<&serde_bytes::Bytes>>(bytes)
                .map(drop);
        }
        decode_request(bytes).map(drop)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.to_bytes()
    }

    fn unsaved_bytes(&self) -> u64 {
        self.keyspace.tree.unsaved_bytes()
    }

    fn has_incremental_snapshots(&self) -> bool {
        true
    }

    fn set_spill(&mut self, spill: Arc<dyn Spill>) {
        self.keyspace.tree.set_spill(Some(spill));
    }

    fn set_free_disk_bytes(&mut self, free_bytes: u64, own_bytes: u64) {
        self.free_disk_bytes = Some((free_bytes, own_bytes));
    }

    fn state_bytes(&self) -> Option<u64> {
        let tree = &self.keyspace.tree;
        tree.is_counted().then(|| tree.counted().record_bytes())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.replace_by(snapshot).map_err(RestoreError)
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        if let Some((log_hook, _)) = &self.log_hook {
            log_hook.hurry();
        }

        // If an earlier frozen state is still unpublished, writing it has failed, so forget it.
        self.has_frozen = false;
        self.keyspace.tree.set_counting(true);

        // A small state is written by the caller, on the applier thread. A state whose current snapshot is damaged
        // never counts as small, because only the snapshot thread can report which file is damaged.
        let is_small = self.sessions.len_bytes() as u64 <= SMALL_STATE_BYTES
            && self.keyspace.tree.is_small(SMALL_STATE_BYTES);
        if !is_small {
            return Some(Box::new(self.freeze_for_peer(current, room)));
        }

        // The caller now writes the snapshot itself, and discards the log up to this entry. Values may still point into
        // log entries, so copy them out. Otherwise a small value could keep a large entry in memory.
        self.keyspace.tree.detach_from_log();
        None
    }

    fn view(&mut self) -> Option<Box<dyn StateView>> {
        let head = Head::new(&self.sessions, &self.keyspace, &self.current_extension());
        Some(Box::new(KvView { head, tree: self.keyspace.tree.view() }))
    }

    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        self.rebase(snapshot)
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.replace_by_snapshot(snapshot).map_err(RestoreError)
    }

    fn observe_applied_entries(&self, entries: &[Entry]) {
        if let Some((log_hook, group)) = &self.log_hook {
            log_hook.take(*group, entries);
        }
        if let Some(change_feed) = &self.audience.change_feed
            && let Some(entry) = entries.iter().rfind(|it| it.tag != EntryKind::Command.tag())
        {
            change_feed.pass(entry.id.index);
        }
    }

    fn take_events(&mut self) -> bool {
        self.audience.take_events()
    }

    fn is_watched(&self) -> bool {
        self.audience.is_watched()
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.keyspace.tree.set_counting(!replaying);
        self.publish();
    }
}

#[cfg(test)]
mod tests;
