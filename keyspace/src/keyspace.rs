//! All databases, with the clock by which their keys expire.
//!
//! A key with a deadline has a second record, its *deadline record*, and these records are sorted by
//! deadline (`key`). They are part of the tree, so they are in every snapshot, and a restart does not
//! rebuild them.
//!
//! A key is gone for all operations as soon as the clock is beyond its deadline. Its two records are
//! removed later: each entry that moves the clock [sweeps](Keyspace::sweep) some expired keys. It
//! also frees some chunks of deleted collections.

use std::ops::Range;

use crate::bytes::Bytes;
use crate::clock::{Clock, Timing};
use crate::collection::garbage::Garbage;
use crate::collection::header::CollectionId;
use crate::events::{EventClass, Message};
use crate::key::{
    CHUNKS, DATABASES, DEADLINES, DELIVERIES, GARBAGE, Key, KeyRef, Record, SLOTS, Value,
    deadline_of, slot_begin, space_begin,
};
use crate::level::Level;
use crate::settings::Settings;
use crate::tree::lsm::{self, LsmTree};
use crate::tree::totals::{Total, Totals};
use crate::watches::{self, Watches};

/// What a keyspace must know if it belongs to one of several groups.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sharding {
    /// Whether there are several groups.
    pub is_on: bool,
    /// Added to the log index that clients are told. So the fencing numbers of a lock keep growing
    /// when the lock moves here from a group with a longer log.
    pub index_offset: u64,
    /// With several groups: how many slots this one owns, or has keys of while they move.
    pub slots_held: u16,
}

/// The replicated state of the store, except for the sessions.
#[derive(Debug, Default)]
pub struct Keyspace {
    /// The records of all databases.
    pub tree: LsmTree,
    /// The time by which keys expire.
    pub clock: Clock,
    /// The keyspace's place among several groups.
    pub sharding: Sharding,
    level: Level,
    pub(crate) settings: Settings,
    pub(crate) watches: Watches,
    /// The highest number that a collection or a delivery has had.
    pub(crate) last_collection_number: u64,
    /// The messages since the last [`take_messages`](Self::take_messages).
    pub(crate) messages: Vec<Message>,
    /// With several groups: the keys of database 0 that were written or swept since the last
    /// [`take_written_keys`](Self::take_written_keys).
    written_keys: Vec<Bytes>,
    /// Whether the last sweep stopped at its limit.
    is_sweep_cut_short: bool,
    /// For each database, a position that none of its deadline records lies before. It only shortens
    /// the search, so it may differ between peers.
    first_deadline_position: [u64; DATABASES as usize],
    /// Likewise, a time that no delivery's deadline lies before.
    pub(crate) first_delivery_deadline: u64,
}

/// A state of the keyspace to which it can be rolled back, within one entry of the log.
#[must_use = "a savepoint is committed or rolled back"]
pub(crate) struct Savepoint {
    tree: lsm::Savepoint,
    watches: watches::Savepoint,
    settings: Settings,
    last_collection_number: u64,
    message_count: usize,
}

impl Keyspace {
    pub(crate) fn new(tree: LsmTree, clock: Clock, watches: Watches) -> Self {
        Self { tree, clock, watches, ..Self::default() }
    }

    /// A keyspace that has no records, but the totals of `records`: for the head of their section.
    pub fn with_totals_of<'a>(records: impl Iterator<Item = Record<'a>>) -> Self {
        Self { tree: LsmTree::new(Vec::new(), Totals::of(records)), ..Self::default() }
    }

    /// The level by which entries are executed.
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

    /// Whether a value has not expired.
    pub(crate) fn is_alive(&self, value: &Value<&[u8]>) -> bool {
        value.deadline.is_none_or(|deadline| self.clock.millis() <= deadline)
    }

    /// Sets or deletes a key. The chunks of the old value become garbage, unless the new one has them.
    pub(crate) fn write(&mut self, key: Key, value: Option<Value>) {
        let kept = value.as_ref().and_then(|value| value.borrowed().collection_number());
        if let Some(number) = self.write_keeping_chunks(&key, value).filter(|it| Some(*it) != kept)
        {
            self.discard_chunks(&key, number);
        }
    }

    /// Sets or deletes a key, and keeps its deadline record in step. Returns the number of the old
    /// value's chunks, which the caller is then responsible for.
    pub(crate) fn write_keeping_chunks(&mut self, key: &Key, value: Option<Value>) -> Option<u64> {
        let db = key.space();
        self.note_written(db, key.bytes());
        self.watches.remove(key.position());

        // The tree looks for the old value only while it counts.
        let new_deadline = value.as_ref().and_then(|value| value.deadline);
        if new_deadline.is_some() || self.has_deadlines(db) || self.has_chunks(db) {
            self.tree.set_counting(true);
        }
        let old = self.tree.put(key, value);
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

    /// The exact totals. From now on the tree keeps counting, so that the next call takes no time.
    pub(crate) fn totals(&mut self) -> &Totals {
        self.tree.set_counting(true);
        self.tree.counted()
    }

    /// Deletes all keys of a database. That takes the same short time however many they are.
    pub(crate) fn clear(&mut self, db: u8) {
        self.tree.clear(db);
        if db < DATABASES {
            self.tree.clear(DEADLINES + db);
        }
        if self.has_chunks(db) {
            self.tree.clear(CHUNKS + db);
        }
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
        self.tree.set_counting(true);
        self.tree.put(key, content.map(|bytes| Value { bytes, ..Value::default() }));
    }

    /// Whether any collection of the database has chunks.
    fn has_chunks(&self, db: u8) -> bool {
        // This count is exact, because `write_chunk` turns counting on.
        db < DATABASES && self.tree.counted()[CHUNKS + db].records > 0
    }

    /// Puts the collection with this number, which was at `key`, on the garbage list.
    fn discard_chunks(&mut self, key: &Key, number: u64) {
        let garbage = Garbage::new(CollectionId::at(key, number));
        self.tree.put(&garbage.key(), Some(garbage.value()));
    }

    /// Whether any deleted collection may still have chunks.
    pub fn has_garbage(&self) -> bool {
        self.tree.counted()[GARBAGE].records > 0
    }

    /// Frees about `limit` chunks of deleted collections.
    pub(crate) fn collect_garbage(&mut self, limit: usize) {
        let mut work = 0;
        while work < limit
            && self.has_garbage()
            && let Some(garbage) = Garbage::first(&self.tree)
        {
            let slice = garbage.next_slice(&self.tree, limit - work);
            for chunk in &slice.chunks {
                self.write_chunk(chunk, None);
            }
            self.tree.set_counting(true);
            self.tree.put(&garbage.key(), slice.rest.map(Garbage::value));
            work += slice.work;
        }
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

    /// Publishes `new` if `key`, which is written next, does not exist. If it has expired and no sweep
    /// has removed it yet, `expired` goes first.
    pub(crate) fn notify_if_new(&mut self, key: &Key) {
        if !self.settings.notifications().is_on() {
            return;
        }
        match self.tree.get(key).map(|old| self.is_alive(&old)) {
            Some(true) => return,
            Some(false) => self.notify(EventClass::Expired, "expired", key.space(), key.bytes()),
            None => {}
        }
        self.notify(EventClass::New, "new", key.space(), key.bytes());
    }

    /// The messages that were published since the last call, in their order.
    pub fn take_messages(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.messages)
    }
}

/// Settings.
impl Keyspace {
    /// The present settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Takes over the settings of the first group, unless this group has them or later ones already,
    /// or its level is too low for them.
    pub fn adopt_settings(&mut self, settings: Settings) {
        if settings.is_newer_than(&self.settings) && settings.are_valid_at(self.level) {
            self.settings = settings;
        }
    }

    /// Whether the keys and values take more than `maxmemory`. One of several groups has a share of
    /// that limit for each of its slots, since every node holds all groups.
    pub(crate) fn is_over_maxmemory(&mut self) -> bool {
        let limit = self.settings.maxmemory();
        // Without a limit the tree need not count, which makes a replay faster.
        if limit == 0 {
            return false;
        }

        let slots = if self.sharding.is_on { self.sharding.slots_held } else { SLOTS };
        let share = u128::from(limit) * u128::from(slots) / u128::from(SLOTS);
        u128::from(self.totals().data_bytes()) > share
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
        if self.level.rules().rolls_back_watches {
            self.watches.restore_marks(savepoint.watches);
        }
        self.watches.commit(savepoint.watches);
    }
}

/// Expiry.
impl Keyspace {
    /// Removes the records of up to `limit` expired keys, and returns of how many keys it did. Then it
    /// frees about as many chunks of deleted collections.
    pub fn sweep(&mut self, limit: usize) -> usize {
        let mut swept = 0;
        for db in 0..DATABASES {
            swept += self.sweep_database(db, limit - swept);
        }
        self.is_sweep_cut_short = swept == limit;
        self.collect_garbage(limit);
        swept
    }

    fn sweep_database(&mut self, db: u8, limit: usize) -> usize {
        let now = self.clock.millis();
        let first = self.first_deadline_position[usize::from(db)].max(space_begin(DEADLINES + db));
        if !self.has_deadlines(db) || deadline_of(first) >= now {
            return 0;
        }

        // A tombstone with a future deadline ends the search, too. Otherwise the search would have to
        // pass any number of tombstones to reach the next live record.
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

        self.tree.set_counting(true);
        for deadline_record in &expired {
            self.note_written(db, deadline_record.bytes());
            let key = Key::new(db, deadline_record.bytes(), None);
            if let Some(number) = self.tree.put(&key, None).collection_number {
                self.discard_chunks(&key, number);
            }
            self.tree.put(deadline_record, None);
            self.notify(EventClass::Expired, "expired", db, key.bytes());
        }
        expired.len()
    }

    /// Whether the last sweep may have left expired keys behind.
    pub fn has_unswept_keys(&self) -> bool {
        self.is_sweep_cut_short
    }

    /// The keyspace's time, and a time before which a sweep has nothing to do.
    pub fn timing(&self) -> Timing {
        let with_deadlines = (0..DATABASES).filter(|db| self.has_deadlines(*db));
        let first_deadlines =
            with_deadlines.map(|db| deadline_of(self.first_deadline_position[usize::from(db)]));
        let first_deadline = first_deadlines.chain(self.next_delivery_deadline()).min();
        let next_deadline = if self.has_garbage() { Some(0) } else { first_deadline };
        Timing { clock: self.clock, next_deadline }
    }

    /// A time before which no delivery is due; `None` if none is pending.
    pub(crate) fn next_delivery_deadline(&self) -> Option<u64> {
        (self.pending_deliveries().records > 0).then_some(self.first_delivery_deadline)
    }

    /// The size of the deliveries that no node has confirmed yet.
    pub(crate) fn pending_deliveries(&self) -> Total {
        // This count is exact, because `write_delivery` turns counting on.
        self.tree.counted()[DELIVERIES]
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
    /// Only a write removes the key's mark. So the token also says whether the key exists, which
    /// shows an expiry or a flush.
    pub(crate) fn watch_token(&self, db: u8, key: &[u8]) -> Option<i64> {
        let key = Key::new(db, key, None);
        let mark = self.watches.mark(key.position())?;
        Some((mark.cast_signed() << 1) | i64::from(self.get(&key).is_some()))
    }
}

/// What the migration of slots between groups needs. With several groups there is database 0 only.
impl Keyspace {
    /// The live keys of `slots` with their values, in an order that is the same at every peer. With
    /// `after`, only the keys after that one.
    pub fn pairs_in_slots<'a>(
        &'a self,
        slots: Range<u16>,
        after: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let after = after.map(|key| KeyRef::of(0, key));
        let begin = slot_begin(0, slots.start).max(after.map_or(0, |after| after.position));
        let end = slot_begin(0, slots.end).min(space_begin(1));

        let records = end.checked_sub(1).map(|last| self.tree.iter_range(begin..=last));
        records
            .into_iter()
            .flatten()
            .skip_while(move |record| Some(record.key) <= after)
            .filter_map(|record| {
                let value = record.value.filter(|value| self.is_alive(value))?;
                Some((record.key.bytes, value.bytes))
            })
    }

    /// Fails the transactions that watch keys of `slots`, and numbers further watches from `first`
    /// at least.
    pub fn reset_watches(&mut self, slots: Range<u16>, first: u64) {
        self.watches.reset(slot_begin(0, slots.start)..slot_begin(0, slots.end), first);
    }

    /// The keys that were written or swept since the last call. Empty if there is only one group.
    pub fn take_written_keys(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.written_keys)
    }

    fn note_written(&mut self, db: u8, key: &[u8]) {
        if self.sharding.is_on && db == 0 {
            self.written_keys.push(key.into());
        }
    }
}
