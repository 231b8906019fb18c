//! All databases, with the clock by which their keys expire.
//!
//! A key with an expiry time (*deadline*) has a second record, its *deadline record*. These records are sorted by
//! deadline (see `key`), and so form the expiry index. They are stored in the tree like any other record, so every
//! snapshot contains them, and a restart does not have to rebuild them.
//!
//! An *absolute* deadline is one that was given as a Unix time. Its deadline record sorts after all others, whatever
//! its time. The module `listings` keeps a separate index that orders absolute deadlines by time.
//!
//! Every operation treats a key as missing as soon as the clock is past its deadline. Its two records are removed
//! later: each log entry that advances the clock [sweeps](Keyspace::sweep) some expired keys, and also frees some
//! chunks of deleted collections.

pub(crate) mod fullness;
mod listings;
pub(crate) mod moves;
mod pieces;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use oarlock_sync::large_work;

use crate::activity::Activity;
use crate::bytes::Bytes;
use crate::charges::Charges;
use crate::clock::{Clock, Timing, unix_time_in};
use crate::collection::field_times::FieldTimes;
use crate::collection::garbage::Garbage;
use crate::collection::header::CollectionId;
use crate::events::{EventClass, Message};
use crate::eviction::usage::Usage;
use crate::key::{
    CHUNKS, DATABASES, DEADLINES, EXPIRY_PAUSE, GARBAGE, Key, KeyRef, LEASES, Record, Value,
    deadline_of, space_begin,
};
use crate::level::Level;
use crate::listing::Listing;
use crate::long_commands::LongCommands;
use crate::settings::{MEMBER_MEMORY, Settings};
use crate::tree::lsm::{self, LsmTree};
use crate::tree::totals::{Total, Totals};
use crate::watches::{self, Watches};

/// How many copies of an expired key's name may be in memory while the key is removed. One is in the list of expired
/// keys, two are in tombstones, one is recorded for slot migration, and two are in notifications.
const SWEPT_KEY_COPIES: usize = 6;

/// What a keyspace must know if it belongs to one of several groups.
#[derive(Clone, Debug, Default)]
pub struct Sharding {
    /// Whether there are several groups.
    pub is_on: bool,
    /// An offset that is added to the log index before it is reported to clients, which use the index as a fencing
    /// token for locks. The offset keeps the tokens increasing when a lock's key migrates here from a group with a
    /// longer log.
    pub index_offset: u64,
    /// With several groups: the number of slots that this group owns, or holds keys of during a migration.
    pub slots_held: u16,
    /// The slots for which this group has only some of the records, because it is receiving or deleting them.
    pub foreign_slots: Vec<Range<u16>>,
}

/// The replicated state of the store, except for the sessions.
#[derive(Debug, Default)]
pub struct Keyspace {
    /// The records of all databases.
    pub tree: LsmTree,
    /// The time by which keys expire.
    pub clock: Clock,
    /// The slots that this keyspace holds, if there are several groups.
    pub(crate) sharding: Sharding,
    /// The number of the keyspace's group.
    pub(crate) group: u64,
    /// The slots that the group has released, and has not begun to delete.
    released_slots: Vec<Range<u16>>,
    /// Which keys were written recently.
    pub activity: Activity,
    /// Tells other threads which slow command is being executed.
    pub long_commands: Arc<LongCommands>,
    /// What the requests have cost.
    pub charges: Charges,
    pub(crate) usage: Usage,
    level: Level,
    pub(crate) settings: Settings,
    pub(crate) watches: Watches,
    /// The highest number that a collection or a lease has had.
    pub(crate) last_collection_number: u64,
    /// The messages since the last [`take_messages`](Self::take_messages).
    pub(crate) messages: Vec<Message>,
    /// With several groups: the records that were written or swept since the last
    /// [`take_written_keys`](Self::take_written_keys).
    written_keys: Vec<Key>,
    /// How many keys have expired since the last [`take_expired_count`](Self::take_expired_count).
    expired_count: u64,
    /// Whether the last sweep stopped at its limit.
    is_sweep_cut_short: bool,
    /// For each database, a position before which the expiry index has no records. The search for expired keys starts
    /// there. It only makes that search shorter, so it may differ between replicas.
    first_deadline_position: [u64; DATABASES as usize],
    /// A lower bound on the deadlines of all leases, which likewise only shortens a search.
    pub(crate) first_lease_deadline: u64,
}

/// A state of the keyspace to which it can be rolled back, within one entry of the log.
#[must_use = "a savepoint is committed or rolled back"]
pub(crate) struct Savepoint {
    tree: lsm::Savepoint,
    watches: watches::Savepoint,
    settings: Settings,
    last_collection_number: u64,
    message_count: usize,
    script_calls: (usize, usize),
}

impl Keyspace {
    pub(crate) fn new(tree: LsmTree, clock: Clock, watches: Watches) -> Self {
        Self { tree, clock, watches, ..Self::default() }
    }

    /// An empty keyspace whose totals (record counts and sizes) are those of `records`. A snapshot section begins with
    /// such totals, so this is used to write the beginning of a section that holds `records`.
    pub fn with_totals_of<'a>(records: impl Iterator<Item = Record<'a>>) -> Self {
        Self { tree: LsmTree::new(Vec::new(), Totals::of(records)), ..Self::default() }
    }

    /// The feature level at which log entries are executed.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Raises the level to `level`, unless it is that high already.
    ///
    /// # Panics
    ///
    /// If this build does not [know](Level::check_known) the level.
    pub fn raise_level(&mut self, level: Level) {
        assert!(level <= Level::HIGHEST, "this build does not know level {level}");
        self.level = self.level.max(level);
    }

    /// The value of `key`, unless it has expired.
    pub fn get(&self, key: &Key) -> Option<Value<&[u8]>> {
        self.tree.get(key).filter(|value| self.is_alive(value))
    }

    /// Whether a value has not expired. A hash also expires with its last field.
    pub(crate) fn is_alive(&self, value: &Value<&[u8]>) -> bool {
        let last_field_deadline =
            || FieldTimes::of(*value).and_then(|it| it.last_deadline(self.clock));
        !self.has_passed(value.deadline) && !self.has_passed(last_field_deadline())
    }

    /// Whether a key or a field with this `deadline` has expired.
    #[inline]
    pub(crate) fn has_passed(&self, deadline: Option<u64>) -> bool {
        let deadline = deadline.map(|deadline| self.clock.resolve(deadline));
        let Some(passed) = deadline.filter(|it| *it < self.clock.millis()) else {
            return false;
        };
        let is_spared = self.expiry_millis() <= passed;
        if is_spared {
            self.long_commands.count_spared_key();
        }
        !is_spared
    }

    /// Sets or deletes a key. If the old value was a large collection, its chunks (stored tree nodes) go on the garbage
    /// list to be freed later, unless the new value refers to the same chunks.
    pub(crate) fn write(&mut self, key: Key, value: Option<Value>) {
        self.activity.note_new_value(value.as_ref());
        let kept = value.as_ref().and_then(|value| value.borrowed().collection_number());
        if let Some(number) = self.write_keeping_chunks(&key, value).filter(|it| Some(*it) != kept)
        {
            self.discard_chunks(&key, number);
        }
    }

    /// Sets or deletes a key, and updates its deadline record.
    ///
    /// If the old value had chunks, returns its collection number. The caller must then reuse or discard those chunks.
    pub(crate) fn write_keeping_chunks(&mut self, key: &Key, value: Option<Value>) -> Option<u64> {
        let db = key.space();
        self.note_written(key);
        self.watches.remove(key.position());
        self.activity.note_write(key, value.as_ref());

        // `put` looks up and returns the old value only while the tree keeps exact totals (counting). So turn counting
        // on if the old value may have a deadline or chunks to clean up.
        let new_deadline = value.as_ref().and_then(|value| value.deadline);
        let listing = value.as_ref().map_or_default(|value| Listing::of(value.borrowed()));
        if new_deadline.is_some()
            || self.has_deadlines(db)
            || self.has_chunks(db)
            || self.tree.counted().may_have_expiring_fields()
        {
            self.tree.set_counting(true);
        }
        let old = self.tree.put(key, value);
        if old.was_stream {
            self.activity.note_awaitable(key);
        }
        self.relist(key, Listing::new(old.deadline, old.field_times), listing);
        if old.deadline == new_deadline {
            return old.collection_number;
        }

        if let Some(deadline) = old.deadline {
            self.tree.put(&key.deadline_record(deadline), None);
        }
        if let Some(deadline) = new_deadline {
            let record = key.deadline_record(deadline);
            let first = &mut self.first_deadline_position[usize::from(db)];
            *first = record.position().min(*first);
            self.tree.put(&record, Some(Value::default()));
        }
        old.collection_number
    }

    /// Sets or deletes a record that is not a client's key, such as a chunk or a lease. This makes the tree keep exact
    /// totals (`set_counting`), so the counts of such records are always exact.
    pub(crate) fn write_internal(&mut self, key: &Key, value: Option<Value>) {
        self.note_written(key);
        self.tree.set_counting(true);
        self.tree.put(key, value);
    }

    /// Reads the number that is stored in `space`, which must be one of the spaces that hold at most a single number.
    pub(crate) fn number_in(&self, space: u8) -> Option<u64> {
        if self.tree.counted()[space].records == 0 {
            return None;
        }
        let value = self.tree.get(&Key::at(space_begin(space), Bytes::default()))?;
        value.bytes.try_into().ok().map(u64::from_le_bytes)
    }

    pub(crate) fn set_number_in(&mut self, space: u8, number: Option<u64>) {
        let value =
            number.map(|it| Value { bytes: (&it.to_le_bytes()).into(), ..Value::default() });
        self.write_internal(&Key::at(space_begin(space), Bytes::default()), value);
    }

    /// A number that changes with each write, also with one to the settings.
    pub(crate) fn write_count(&self) -> u64 {
        self.tree.write_count + self.settings.changes()
    }

    /// Returns the value for `Value::changed` of a key that the log entry at `index` changes. That is `index`, or 0 if
    /// the log has had no timestamp yet.
    pub(crate) fn index_to_note(&self, index: u64) -> u64 {
        // A snapshot of version 4 does not record which entry last changed a key, so its keys load with the index 0.
        // Replicas may have taken such snapshots at different log indexes, and would then disagree about the keys
        // written in between. But all of these snapshots end before the log's first timestamp. Storing 0 for every
        // write before that timestamp therefore gives all replicas the same state.
        let is_before_first_timestamp = self.clock.term == 0;
        if is_before_first_timestamp { 0 } else { index }
    }

    /// The exact record counts and sizes. The tree keeps them up to date from now on, so that the next call takes no
    /// time.
    pub(crate) fn totals(&mut self) -> &Totals {
        self.tree.set_counting(true);
        self.tree.counted()
    }

    /// Deletes all keys of a database. That takes constant time, however many keys there are.
    pub(crate) fn clear(&mut self, db: u8) {
        self.activity.note_flush(db);
        self.tree.clear(db);
        if db < DATABASES {
            self.tree.clear(DEADLINES + db);
        }
        if self.has_chunks(db) {
            self.tree.clear(CHUNKS + db);
        }
        self.unlist_flushed_keys();
    }
}

/// The chunks of collections.
impl Keyspace {
    pub(crate) fn next_collection_number(&mut self) -> u64 {
        self.last_collection_number += 1;
        self.last_collection_number
    }

    /// Sets or frees a chunk.
    pub(crate) fn write_chunk(&mut self, key: &Key, content: Option<Bytes>) {
        self.write_internal(key, content.map(|bytes| Value { bytes, ..Value::default() }));
    }

    /// Whether any collection of the database has chunks.
    fn has_chunks(&self, db: u8) -> bool {
        // This count is exact, because `write_internal` turns counting on.
        db < DATABASES && self.tree.counted()[CHUNKS + db].records > 0
    }

    /// Puts the collection with this number, which was at `key`, on the garbage list.
    pub(crate) fn discard_chunks(&mut self, key: &Key, number: u64) {
        let garbage = Garbage::new(CollectionId::at(key, number));
        self.write_internal(&garbage.key(), Some(garbage.value()));
    }

    /// Whether any deleted collection may still have chunks that this group can free.
    pub fn has_garbage(&self) -> bool {
        self.first_outside_foreign_slots(GARBAGE).is_some()
    }

    /// Frees about `limit` chunks of deleted collections. Returns the work done, including the search for the chunks,
    /// expressed as a number of chunks.
    pub(crate) fn collect_garbage(&mut self, limit: usize) -> usize {
        let mut work = 0;
        while work < limit
            && let Some(garbage) = self.first_outside_foreign_slots(GARBAGE).map(Garbage::of)
        {
            let slice = garbage.next_slice(&self.tree, limit - work);
            for chunk in &slice.chunks {
                self.write_chunk(chunk, None);
            }
            self.write_internal(&garbage.key(), slice.rest.as_ref().map(Garbage::value));
            work += slice.work;
        }
        work
    }
}

/// Messages for subscribers.
impl Keyspace {
    /// Publishes that `event` has happened to `key`, if the settings ask for events of its class.
    pub(crate) fn notify(&mut self, class: EventClass, event: &str, db: u8, key: &[u8]) {
        let notifications = self.settings.notifications();
        if notifications.is_on() {
            self.messages.extend(notifications.messages(class, event, db, key));
        }
    }

    /// Publishes the event `new` if `key`, which the caller is about to write, does not exist. If the key has expired
    /// but has not been swept yet, `expired` is published first.
    pub(crate) fn notify_if_new(&mut self, key: &Key) {
        if !self.settings.notifications().is_on() {
            return;
        }
        match self.tree.get(key) {
            Some(old) if self.is_alive(&old) => return,
            Some(old) if !self.has_passed(old.deadline) => self.notify_last_field_expired(key),
            Some(_) => self.notify(EventClass::Expired, "expired", key.space(), key.bytes()),
            None => {}
        }
        self.notify(EventClass::New, "new", key.space(), key.bytes());
    }

    pub(crate) fn publish(&mut self, message: Message) {
        self.messages.push(message);
    }

    /// The messages that were published since the last call, in their order.
    pub fn take_messages(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.messages)
    }
}

/// Settings.
impl Keyspace {
    /// The current settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Replaces this group's settings with `settings`, which come from group 1, the group that holds the cluster-wide
    /// configuration. Does nothing if this group's settings are at least as new, or if its feature level is too low for
    /// the new ones.
    pub fn adopt_settings(&mut self, settings: Settings) {
        if settings.is_newer_than(&self.settings) && settings.are_valid_at(self.level) {
            self.settings = settings;
        }
    }

    /// Records how many slots count towards each group's share of `maxmemory` while slots migrate. A slot counts for a
    /// group if the group owns it before the current migrations, after them, or both. This is called in group 1, which
    /// holds the cluster-wide settings.
    ///
    /// `slots_by_group` is empty if no slots are migrating.
    pub fn set_slots_in_motion(&mut self, slots_by_group: BTreeMap<u64, u16>) {
        if self.level.rules().keeps_shares_in_motion {
            self.settings.change_motion(slots_by_group);
        }
    }

    /// Sets the [memory of the smallest member](Settings::member_memory). The level must have that setting.
    pub fn set_member_memory(&mut self, bytes: u64) {
        if bytes != self.settings.member_memory() {
            self.settings.change(&[(MEMBER_MEMORY, bytes)]);
        }
    }
}

/// Writes that can be rolled back. Savepoints nest.
impl Keyspace {
    pub(crate) fn begin(&mut self) -> Savepoint {
        Savepoint {
            tree: self.tree.begin(),
            watches: self.watches.begin(),
            settings: self.settings.clone(),
            last_collection_number: self.last_collection_number,
            message_count: self.messages.len(),
            script_calls: self.activity.script_calls.savepoint(),
        }
    }

    /// Keeps the writes since `savepoint`.
    pub(crate) fn commit(&mut self, savepoint: Savepoint) {
        self.tree.commit(savepoint.tree);
        self.watches.commit(savepoint.watches);
    }

    /// Undoes the writes since `savepoint`.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.tree.roll_back(savepoint.tree);
        self.settings = savepoint.settings;
        self.last_collection_number = savepoint.last_collection_number;
        self.messages.truncate(savepoint.message_count);
        self.activity.script_calls.roll_back(savepoint.script_calls);
        if self.level.rules().rolls_back_watches {
            self.watches.restore_marks(savepoint.watches);
        }
        self.watches.commit(savepoint.watches);
    }
}

/// Expiry.
impl Keyspace {
    /// Pauses or resumes expiry. During a pause, the clock advances but no further key expires.
    ///
    /// Expiry is paused so that a lock does not expire merely because the command that renews it has to wait behind a
    /// slow command.
    pub fn set_expiry_paused(&mut self, is_paused: bool) {
        if is_paused != self.is_expiry_paused() {
            self.set_number_in(EXPIRY_PAUSE, is_paused.then(|| self.clock.millis()));
        }
    }

    /// Whether the expiry of keys is paused.
    pub fn is_expiry_paused(&self) -> bool {
        self.number_in(EXPIRY_PAUSE).is_some()
    }

    /// The cut-off time for expiry: keys with an earlier deadline have expired. It does not advance during a pause.
    pub(crate) fn expiry_millis(&self) -> u64 {
        self.number_in(EXPIRY_PAUSE).unwrap_or(self.clock.millis())
    }

    /// Removes the records of up to `limit` expired keys, and returns the number of keys. It also frees about `limit`
    /// chunks of deleted collections.
    pub fn sweep(&mut self, limit: usize) -> usize {
        let mut swept = 0;
        for db in 0..DATABASES {
            swept += self.sweep_database(db, limit - swept);
        }
        swept += self.sweep_overdue(limit - swept);
        self.is_sweep_cut_short = swept == limit;
        self.collect_garbage(limit);
        swept
    }

    fn sweep_database(&mut self, db: u8, limit: usize) -> usize {
        let now = self.expiry_millis();
        let first = self.first_deadline_position[usize::from(db)].max(space_begin(DEADLINES + db));
        if !self.has_deadlines(db) || deadline_of(first) >= now {
            return 0;
        }

        // The search ends at the first record with a future deadline, even if that is a tombstone. Otherwise it would
        // have to pass any number of tombstones to reach the next live record.
        let mut expired = Vec::new();
        let mut next_position = u64::MAX;
        for record in self.tree.iter_with_tombstones_from(first) {
            if deadline_of(record.key.position) >= now || expired.len() == limit {
                next_position = record.key.position;
                break;
            }
            if record.value.is_some() {
                expired.push(record.key.to_key());
            }
        }
        self.first_deadline_position[usize::from(db)] = next_position;
        let key_bytes: usize = expired.iter().map(|key| key.bytes().len()).sum();
        large_work::need(SWEPT_KEY_COPIES * key_bytes);

        self.tree.set_counting(true);
        for deadline_record in &expired {
            let key = Key::new(db, deadline_record.bytes(), None);
            if !self.postpone_expiry(&key) {
                self.remove_expired(&key);
            }
            self.tree.put(deadline_record, None);
        }
        expired.len()
    }

    /// Removes an expired key. If the key's deadline is absolute (a Unix time), this also removes its deadline record.
    /// Otherwise the caller must remove that record.
    pub(crate) fn remove_expired(&mut self, key: &Key) {
        self.activity.note_write(key, None);
        self.note_written(key);
        let old = self.tree.put(key, None);
        self.relist(key, Listing::new(old.deadline, old.field_times), Listing::default());
        if let Some(deadline) = old.deadline.filter(|it| unix_time_in(*it).is_some()) {
            self.tree.put(&key.deadline_record(deadline), None);
        }
        if old.was_stream {
            self.activity.note_awaitable(key);
        }
        if let Some(number) = old.collection_number {
            self.discard_chunks(key, number);
        }
        if !self.is_foreign(key.slot()) {
            self.expired_count += 1;
            self.notify(EventClass::Expired, "expired", key.space(), key.bytes());
        }
    }

    /// How many expired keys have been removed since the last call. Keys in slots that this group is still receiving,
    /// or has already handed over to another group (`is_foreign`), are not counted.
    pub fn take_expired_count(&mut self) -> u64 {
        std::mem::take(&mut self.expired_count)
    }

    /// Whether the last sweep may have left expired keys or fields behind.
    pub fn has_unswept_keys(&self) -> bool {
        self.is_sweep_cut_short || self.has_overdue_keys() || self.due_listing().is_some()
    }

    /// The keyspace's time, and a time before which a sweep has nothing to do.
    pub fn timing(&self) -> Timing {
        let with_deadlines = (0..DATABASES).filter(|db| self.has_deadlines(*db));
        let first_deadlines =
            with_deadlines.map(|db| deadline_of(self.first_deadline_position[usize::from(db)]));
        let first_deadline = first_deadlines
            .chain(self.next_lease_deadline())
            .chain(self.next_listed_deadline())
            .min();
        let is_due = self.has_garbage() || self.has_overdue_keys();
        let next_deadline = if is_due { Some(0) } else { first_deadline };
        Timing { clock: self.clock, next_deadline }
    }

    /// A lower bound on the time at which the next lease expires, or `None` if there are no leases.
    pub(crate) fn next_lease_deadline(&self) -> Option<u64> {
        (self.pending_leases().records > 0).then_some(self.first_lease_deadline)
    }

    /// The size of the leases that no node has confirmed yet.
    pub(crate) fn pending_leases(&self) -> Total {
        // This count is exact, because `write_lease` turns counting on.
        self.tree.counted()[LEASES]
    }

    /// Whether any key of the database has a deadline.
    pub fn has_deadlines(&self, db: u8) -> bool {
        // This count is exact, because `write` turns counting on before it writes a deadline.
        db < DATABASES && self.tree.counted()[DEADLINES + db].records > 0
    }
}

/// `WATCH`.
impl Keyspace {
    /// Begins to watch a key, and returns its [token](Self::watch_token).
    pub(crate) fn watch(&mut self, db: u8, key: &[u8]) -> Option<i64> {
        self.watches.add(KeyRef::of(db, key).position);
        self.watch_token(db, key)
    }

    /// A number that stays the same until a watched key is written, expires or is flushed.
    ///
    /// The token contains the number (*mark*) that the key got when it was first watched. A write removes that mark,
    /// but an expiry or a flush does not. To detect those too, the token also includes whether the key exists.
    pub(crate) fn watch_token(&self, db: u8, key: &[u8]) -> Option<i64> {
        let key = Key::new(db, key, None);
        let mark = self.watches.mark(key.position())?;
        Some((mark.cast_signed() << 1) | i64::from(self.get(&key).is_some()))
    }
}
