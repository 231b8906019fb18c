//! One database as a request sees it: at one position in the log, and without the keys that have expired.
//!
//! Commands read and write keys only through these methods. The methods enforce the size limits on keys and values, and
//! charge the request's budget for the values that they copy and write.

use std::collections::BTreeSet;
use std::mem;

use crate::budget::Budget;
use crate::budget::credit::Amount;
use crate::bytes::{Bytes, LogEntry};
use crate::clock::unix_time_in;
use crate::clock::{Clock, absolute_deadline};

use crate::events::EventClass;
use crate::key::{Key, KeyRef, Kind, Value, space_begin};
use crate::keyspace::{Keyspace, Savepoint};
use crate::leases::record::LeaseRecording;
use crate::level::costs::Work;
use crate::level::{Level, Rules};
use crate::listing::Listing;
use crate::long_commands::Running;
use crate::operation::{Condition, Expiry, Op, OpError};
use crate::reply::{Items, Reply};

/// When a value grows, its length divided by this number is allocated as spare capacity for the next `APPEND`.
pub(crate) const SPARE_ROOM_DIVISOR: usize = 8;

/// A slow command earns extra budget (credit) for the data that it reads. Looking up a key earns credit for at most
/// this many bytes of its value. Only copying the value earns more.
const PEEK_BYTES: usize = 4096;

/// The handle through which one request reads and writes keys.
pub struct Database<'a> {
    access: Access<'a>,
    /// The entry of the log that holds the request. Long keys and values are not copied out of it.
    pub(crate) entry: LogEntry<'a>,
    /// The number of the selected database.
    pub(crate) db: u8,
    /// The index of the request's entry; 0 in a read.
    pub(crate) index: u64,
    /// The clock for the times that are reported to clients, such as the result of `TTL`.
    ///
    /// In a read this is the leader's current time, which is ahead of the keyspace's replicated clock. Even so, only
    /// the replicated clock decides whether a key has expired. Otherwise an expired key could reappear after a
    /// failover, because the next leader's time may be behind this leader's.
    pub(crate) clock: Clock,
    pub(crate) budget: Budget,
    /// The keys whose values this request has changed in place since its latest savepoint.
    ///
    /// The first change has put such a value into the memtable, and a rollback needs only the version from before that
    /// change. So no replica needs to copy the value to change it again, and the request is not charged for a copy.
    edited: BTreeSet<Key>,
    /// How much garbage `collect_garbage` frees at the end of this request, counted in chunks (stored tree nodes). The
    /// amount equals the work of eventually freeing the chunks that this request has written.
    pub(crate) garbage_work: usize,
    pub(crate) lease_recording: LeaseRecording,
    /// See [`briefly`](Self::briefly).
    pub(crate) is_brief: bool,
    /// Whether the use of a key protects it from eviction.
    pub(crate) notes_uses: bool,
    /// If the store has a size limit: how many bytes of zero padding a command such as `SETRANGE` may add to a string,
    /// and the error that the command gets if it needs more.
    pub(crate) padding_room: Option<(u64, OpError)>,
}

enum Access<'a> {
    Read(&'a Keyspace),
    Write(&'a mut Keyspace),
}

impl Access<'_> {
    fn keyspace(&self) -> &Keyspace {
        match self {
            Self::Read(keyspace) => keyspace,
            Self::Write(keyspace) => keyspace,
        }
    }
}

impl<'a> Database<'a> {
    /// Database 0, for a read outside the log at the time of `clock`. A write through it panics.
    pub fn reading(keyspace: &'a Keyspace, clock: Clock) -> Self {
        Self::new(Access::Read(keyspace), 0, None, clock)
    }

    /// Makes a batch postpone every command that needs more than a few microseconds or a few KiB.
    #[must_use]
    pub fn briefly(self) -> Self {
        Self { is_brief: true, ..self }
    }

    /// Database 0, for the entry at `index` of the log.
    pub fn writing(keyspace: &'a mut Keyspace, index: u64, entry: LogEntry<'a>) -> Self {
        let clock = keyspace.clock;
        Self::new(Access::Write(keyspace), index, entry, clock)
    }

    fn new(access: Access<'a>, index: u64, entry: LogEntry<'a>, clock: Clock) -> Self {
        let keyspace = access.keyspace();
        Self {
            budget: Budget::shared(keyspace.level().rules(), keyspace.settings().size_limits()),
            access,
            entry,
            db: 0,
            index,
            clock,
            edited: BTreeSet::new(),
            garbage_work: 0,
            lease_recording: LeaseRecording::Off,
            is_brief: false,
            notes_uses: true,
            padding_room: None,
        }
    }

    /// Starts `unit`, a command or transaction, as a slow command. From now on it earns extra budget for the data that
    /// it reads (see `budget::credit`), and other threads can see that it is running.
    pub(crate) fn begin_long<B: AsRef<[u8]>>(&mut self, unit: &[Op<B>]) -> Running {
        self.budget.begin_earning(self.keyspace().settings().backlog_max_steps());
        self.keyspace().long_commands.begin(unit)
    }

    /// Adds the charges of the current budget to the keyspace's [`Charges`](crate::Charges), after its operations end.
    pub(crate) fn note_charges(&mut self) {
        if let Access::Write(keyspace) = &mut self.access {
            keyspace.charges = self.budget.added_to(keyspace.charges);
        }
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        self.access.keyspace()
    }

    /// The feature level at which the request is executed.
    pub(crate) fn level(&self) -> Level {
        self.keyspace().level()
    }

    /// The costs, limits and behaviours of that level.
    pub(crate) fn rules(&self) -> &'static Rules {
        self.level().rules()
    }

    pub(crate) fn keyspace_mut(&mut self) -> &mut Keyspace {
        self.writable().expect("a command that writes has the flag `Write` in its row")
    }

    /// The keyspace, unless this is a read.
    pub(crate) fn writable(&mut self) -> Option<&mut Keyspace> {
        match &mut self.access {
            Access::Read(_) => None,
            Access::Write(keyspace) => Some(keyspace),
        }
    }

    /// Calls `action` with database `db` selected, and then selects the previous database again.
    pub(crate) fn in_database<T>(&mut self, db: u8, action: impl FnOnce(&mut Self) -> T) -> T {
        let selected = mem::replace(&mut self.db, db);
        let result = action(self);
        self.db = selected;
        result
    }

    pub(crate) fn key(&self, key: &[u8]) -> Key {
        Key::new(self.db, key, self.entry)
    }
}

/// Reading.
impl Database<'_> {
    /// The value of `key`, of any type, with its deadline.
    pub(crate) fn value(&self, key: &[u8]) -> Option<Value<&[u8]>> {
        self.find(&self.key(key))
    }

    /// Like [`value`](Self::value), for a key whose position has already been computed.
    pub(crate) fn find(&self, key: &Key) -> Option<Value<&[u8]>> {
        let value = self.keyspace().get(key)?;
        self.budget.earn_once(key.position(), || Amount::key(value.bytes.len().min(PEEK_BYTES)));
        Some(value)
    }

    /// Grants a slow command extra budget (credit) for copying all `len` bytes of the value of `key`.
    ///
    /// Each position earns credit only once, and the lookup has already used the key's own position. So the copy is
    /// recorded under the bitwise inverse of that position.
    pub(crate) fn earn_for_copy(&self, key: &[u8], len: usize) {
        if len > PEEK_BYTES {
            self.budget.earn_once(!self.key(key).position(), || Amount { elements: 0, bytes: len });
        }
    }

    pub(crate) fn exists(&self, key: &[u8]) -> bool {
        self.value(key).is_some()
    }

    /// The string at `key`, with its deadline. Fails if the key holds another type.
    pub(crate) fn string(&self, key: &[u8]) -> Result<Option<Value<&[u8]>>, OpError> {
        only_string(self.touch(key))
    }

    /// Like [`value`](Self::value), for a use that protects the key from eviction.
    pub(crate) fn touch(&self, key: &[u8]) -> Option<Value<&[u8]>> {
        let key = self.key(key);
        self.find(&key).inspect(|_| self.note_use(&key))
    }

    /// Records a use of `key` for the eviction policy, unless the client has set `CLIENT NO-TOUCH`.
    pub(crate) fn note_use(&self, key: &Key) {
        if self.notes_uses {
            self.keyspace().usage.note(key);
        }
    }

    /// The bytes of the string at `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, OpError> {
        Ok(self.string(key)?.map(|value| value.bytes))
    }

    /// The bytes of the string at `key`; no bytes for a missing key.
    pub(crate) fn get_or_empty(&self, key: &[u8]) -> Result<&[u8], OpError> {
        Ok(self.get(key)?.unwrap_or_default())
    }

    /// Whether `condition` holds for `key`. Only a comparison needs the key to hold a string.
    pub(crate) fn meets(
        &self,
        key: &[u8],
        condition: &Condition<impl AsRef<[u8]>>,
    ) -> Result<bool, OpError> {
        Ok(match condition {
            // A write without a condition saves the search for the old value.
            Condition::Always => true,
            Condition::Equals(_) | Condition::Differs(_) => condition.holds(self.get(key)?),
            _ => condition.holds(self.value(key).map(|value| value.bytes)),
        })
    }

    /// A copy of `bytes` as an item of a reply. Fails if the request's answers have no room for it.
    pub(crate) fn bulk(&self, bytes: &[u8]) -> Result<Reply, OpError> {
        self.budget.charge_reply(bytes.len())?;
        Ok(Reply::bulk(bytes))
    }

    /// Like [`bulk`](Self::bulk), for all of `elements`.
    pub(crate) fn bulks<'e>(
        &self,
        elements: impl IntoIterator<Item = Result<&'e [u8], OpError>>,
    ) -> Result<Items, OpError> {
        let mut items = Items::default();
        for element in elements {
            self.push_bulk(&mut items, element?)?;
        }
        Ok(items)
    }

    /// Like [`bulk`](Self::bulk), for the next of `items`.
    pub(crate) fn push_bulk(&self, items: &mut Items, bytes: &[u8]) -> Result<(), OpError> {
        self.budget.charge_reply(bytes.len())?;
        items.push_bulk(bytes);
        Ok(())
    }

    /// A copy of the string at `key` for a reply. Fails if the request's answers have no room for it.
    pub(crate) fn get_for_reply(&self, key: &[u8]) -> Result<Option<Bytes>, OpError> {
        let value = self.get(key)?;
        let len = value.map_or(0, <[u8]>::len);
        self.earn_for_copy(key, len);
        self.budget.charge_reply(len)?;
        Ok(value.map(Bytes::from))
    }

    /// Iterates over the database's keys in storage order, starting `offset` after the database's first position. Each
    /// key comes with its type, or with `None` if it has expired. The caller must charge the budget for each key.
    pub(crate) fn keys_from(
        &self,
        offset: u64,
    ) -> impl Iterator<Item = (KeyRef<'_>, Option<Kind>)> {
        let keyspace = self.keyspace();
        let records = keyspace.tree.iter_from(space_begin(self.db) + offset);
        records.filter_map(|record| {
            let value = record.value?;
            Some((record.key, keyspace.is_alive(&value).then_some(value.kind)))
        })
    }

    /// How many keys there are. As in Redis, expired keys count until they are removed.
    pub(crate) fn key_count(&mut self) -> u64 {
        match &mut self.access {
            Access::Read(keyspace) => keyspace.tree.totals()[self.db].records,
            Access::Write(keyspace) => keyspace.totals()[self.db].records,
        }
    }

    /// The deadline that `key` would have with `expiry`.
    pub(crate) fn deadline_for(&self, key: &[u8], expiry: Expiry) -> Option<u64> {
        match expiry {
            Expiry::Never => None,
            Expiry::Keep => self.value(key)?.deadline,
            Expiry::AfterMillis(millis) => {
                let deadline = self.clock.millis().saturating_add(millis);
                // A time to live this long (400 million years) would be mistaken for the encoding of an absolute
                // deadline. Only a clerk, the Rust client, can send such a time.
                Some(if unix_time_in(deadline).is_some() { u64::MAX } else { deadline })
            }
            Expiry::AtUnixMillis(millis) => Some(self.deadline_at(millis)),
        }
    }

    /// The deadline for a Unix time in milliseconds.
    pub(crate) fn deadline_at(&self, unix_millis: u64) -> u64 {
        let absolute = absolute_deadline(unix_millis).filter(|_| self.rules().keeps_absolute_times);
        absolute.unwrap_or_else(|| self.clock.deadline_at(unix_millis))
    }
}

/// Writing.
impl Database<'_> {
    /// Sets the value and the deadline of `key`.
    pub(crate) fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        deadline: Option<u64>,
    ) -> Result<(), OpError> {
        self.budget.check_lengths(key, value.len())?;
        let bytes = Bytes::in_entry(value, self.entry);
        self.put_value(self.key(key), Value::new(Kind::String, bytes, deadline));
        Ok(())
    }

    /// Gives `key` a value of any type. The caller has checked the lengths.
    pub(crate) fn put_value(&mut self, key: Key, value: Value) {
        self.budget.count(Work::Write { len: key.bytes().len() + value.bytes.len() });
        self.write(key, value);
    }

    /// Sets the value and the expiry of `key`, and returns whether it did. If the expiry time has already been reached,
    /// deletes the key instead, with the notification `del`.
    pub(crate) fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        expiry: Expiry,
    ) -> Result<bool, OpError> {
        let deadline = self.deadline_for(key, expiry);
        if self.is_due(expiry, deadline) {
            self.delete(key);
            return Ok(false);
        }
        self.put(key, value, deadline).map(|()| true)
    }

    /// Gives `key` another expiry, with the notification. Returns whether the key existed.
    pub(crate) fn expire(&mut self, key: &[u8], expiry: Expiry) -> Result<bool, OpError> {
        let Some(Value { kind, bytes, deadline: old, .. }) = self.value(key) else {
            return Ok(false);
        };
        let len = bytes.len();
        let deadline = self.deadline_for(key, expiry);
        if self.is_due(expiry, deadline) {
            self.budget.charge(Work::Expire { len, copied: 0 })?;
            return Ok(self.delete(key));
        }

        let key = self.key(key);
        self.budget.charge(Work::Expire { len, copied: self.bytes_to_copy(&key, len) })?;
        if expiry != Expiry::Keep && deadline.or(old).is_some() {
            let event = if deadline.is_some() { "expire" } else { "persist" };
            self.notify(EventClass::Generic, event, key.bytes());
        }

        let is_rewritten = self.edited.contains(&key);
        let bytes = self.keyspace_mut().tree.take_value(&key, is_rewritten);
        self.write_edited(key, Value::new(kind, bytes, deadline), 0);
        Ok(true)
    }

    /// Pads the value of `key` with zeros to at least `len_min` bytes, and lets `change` modify it in
    /// place. A missing key is created, and an existing one keeps its deadline.
    pub(crate) fn edit<T>(
        &mut self,
        key: &[u8],
        len_min: usize,
        change: impl FnOnce(&mut [u8]) -> T,
    ) -> Result<T, OpError> {
        self.budget.check_lengths(key, len_min)?;
        let key = self.key(key);
        let old = only_string(self.keyspace().get(&key))?;
        let exists = old.is_some();
        let Value { bytes: old_bytes, deadline, .. } = old.unwrap_or_default();
        let len = old_bytes.len().max(len_min);
        if let Some((room_bytes, error)) = self.padding_room
            && (len - old_bytes.len()) as u64 > room_bytes
        {
            return Err(error);
        }
        let copied = self.bytes_to_copy(&key, old_bytes.len());
        self.budget.charge(Work::Edit { copied, padded: len - old_bytes.len() })?;

        let mut bytes = if exists { self.take_bytes(&key, len) } else { Vec::new() };
        bytes.resize(len, 0);
        let result = change(&mut bytes);
        self.write_edited(key, Value::new(Kind::String, bytes, deadline), 0);
        Ok(result)
    }

    /// Appends `suffix` to the value of `key`, and returns the new length. A missing key is created,
    /// and an existing one keeps its deadline.
    pub(crate) fn append(&mut self, key: &[u8], suffix: &[u8]) -> Result<usize, OpError> {
        let key = self.key(key);
        let old = only_string(self.keyspace().get(&key))?.unwrap_or_default();
        let old_len = old.bytes.len();
        let deadline = old.deadline;
        let len = old_len + suffix.len();
        self.budget.check_lengths(key.bytes(), len)?;
        if old_len == 0 {
            return self.put(key.bytes(), suffix, deadline).map(|()| len);
        }

        self.budget.charge(Work::Edit { copied: self.bytes_to_copy(&key, old_len), padded: 0 })?;
        let mut bytes = self.take_bytes(&key, len);
        bytes.extend_from_slice(suffix);
        self.write_edited(key, Value::new(Kind::String, bytes, deadline), suffix.len());
        Ok(len)
    }

    /// Deletes `key`, with the notification `del`. Returns whether it existed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        let existed = self.remove(key);
        if existed {
            self.notify(EventClass::Generic, "del", key);
        }
        existed
    }

    /// Deletes `key` without a notification. Returns whether it existed.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let key = self.key(key);
        let exists = self.find(&key).is_some();
        if exists {
            self.budget.count(Work::Write { len: key.bytes().len() });
            self.budget.count(Work::KeepKey { len: key.bytes().len() });
            self.keyspace_mut().write(key, None);
        }
        exists
    }

    /// Deletes all keys of the selected database.
    pub(crate) fn clear(&mut self) {
        let db = self.db;
        self.budget.count(Work::Flush);
        self.keyspace_mut().clear(db);
    }

    /// Publishes the keyspace notification `event` for `key`, if the settings ask for its class.
    pub(crate) fn notify(&mut self, class: EventClass, event: &str, key: &[u8]) {
        let db = self.db;
        self.count_messages(|keyspace| keyspace.notify(class, event, db, key));
    }

    /// Calls `notify`, and charges the budget for the notifications that it publishes.
    fn count_messages(&mut self, notify: impl FnOnce(&mut Keyspace)) {
        let earlier = self.keyspace().messages.len();
        notify(self.keyspace_mut());
        let new = &self.keyspace().messages[earlier..];
        if !new.is_empty() {
            let len = new.iter().map(|message| message.channel.len() + message.payload.len()).sum();
            self.budget.count(Work::Notify { messages: new.len(), len });
        }
    }

    /// Frees chunks (stored tree nodes) of deleted collections, at the end of a request. It frees about as many chunks
    /// as the request has written, so that no client can produce garbage faster than it is collected.
    pub(crate) fn collect_garbage(&mut self) {
        let limit = mem::take(&mut self.garbage_work);
        if let Some(keyspace) = self.writable() {
            keyspace.collect_garbage(limit);
        }
    }

    /// Whether `expiry`, which gives a key this deadline, deletes the key at once.
    pub(crate) fn is_due(&self, expiry: Expiry, deadline: Option<u64>) -> bool {
        expiry != Expiry::Keep
            && deadline.is_some_and(|deadline| self.clock.millis_until(deadline) == 0)
    }

    /// How many of the `len` bytes of the value of `key` are charged as copied when it is changed.
    ///
    /// A replica really copies the bytes only if it cannot change the value in its memtable, for example because the
    /// value is in a snapshot. That differs between replicas, but a charge must not. So the charge assumes the worst
    /// case.
    fn bytes_to_copy(&self, key: &Key, len: usize) -> usize {
        if self.edited.contains(key) { 0 } else { len }
    }

    /// Takes the bytes of the value of `key` for an in-place change, as a vector with capacity for `len` bytes. The
    /// caller must [write them back](Self::write_edited) next.
    fn take_bytes(&mut self, key: &Key, len: usize) -> Vec<u8> {
        let is_rewritten = self.edited.contains(key);
        let mut bytes = self.keyspace_mut().tree.take_bytes(key, is_rewritten);

        // Left to itself, a `Vec` would double its capacity, and so use much more memory than was charged.
        if len > bytes.capacity() {
            bytes.reserve_exact(len - bytes.len() + bytes.len() / SPARE_ROOM_DIVISOR);
        }
        bytes
    }

    /// Stores a value that was changed in place, and to which `appended` bytes were added.
    fn write_edited(&mut self, key: Key, value: Value, appended: usize) {
        self.budget.count(Work::Write { len: key.bytes().len() + appended });
        self.edited.insert(key.clone());
        self.write(key, value);
    }

    /// Charges for the expiry index records that `value` needs if it has expiring fields or an absolute deadline.
    pub(crate) fn count_listings(&self, key: &Key, value: &Value) {
        for _ in Listing::of(value.borrowed()).deadlines() {
            self.budget.count(Work::Deadline { key_len: key.bytes().len() });
        }
    }

    fn write(&mut self, key: Key, value: Value) {
        self.keyspace().usage.note(&key);
        self.count_listings(&key, &value);
        if value.deadline.is_some() {
            self.budget.count(Work::Deadline { key_len: key.bytes().len() });
        }
        self.budget.note_written(key.position());
        if value.bytes.len() > PEEK_BYTES {
            self.budget.note_written(!key.position());
        }
        let changed = self.keyspace().index_to_note(self.index);
        self.budget.count(Work::KeepKey { len: key.bytes().len() });
        self.count_messages(|keyspace| keyspace.notify_if_new(&key));
        self.keyspace_mut().write(key, Some(Value { changed, ..value }));
    }
}

/// Writes that take effect together or not at all.
impl Database<'_> {
    /// Begins a savepoint, for [`commit`](Self::commit) or [`roll_back`](Self::roll_back). A read needs
    /// none.
    pub(crate) fn begin(&mut self) -> Option<Savepoint> {
        self.edited.clear();
        Some(self.writable()?.begin())
    }

    /// Whether the undo log already has the value that `key` had at the latest savepoint, so that a rollback does not
    /// need the current one.
    pub(crate) fn is_rewritten(&self, key: &Key) -> bool {
        self.keyspace().tree.can_roll_back() && self.edited.contains(key)
    }

    /// Prepares a write to the record `key`, which holds a collection or one of its chunks. Returns whether the
    /// record's current value stays in memory after the write, in which case the command is charged for that memory.
    ///
    /// A script may change the same record very often. Only the version from before its first change is kept for a
    /// rollback, and later versions are dropped here.
    pub(crate) fn begin_rewrite(&mut self, key: &Key) -> bool {
        let is_rewritten = self.keyspace().tree.can_roll_back() && !self.edited.insert(key.clone());
        if is_rewritten {
            self.keyspace_mut().tree.take_value(key, true);
        }
        !is_rewritten
    }

    /// Keeps the writes since `savepoint`.
    pub(crate) fn commit(&mut self, savepoint: Option<Savepoint>) {
        if let Some(savepoint) = savepoint {
            self.keyspace_mut().commit(savepoint);
        }
    }

    /// Undoes the writes since `savepoint`.
    pub(crate) fn roll_back(&mut self, savepoint: Option<Savepoint>) {
        if let Some(savepoint) = savepoint {
            self.edited.clear();
            self.keyspace_mut().roll_back(savepoint);
        }
    }
}

fn only_string(value: Option<Value<&[u8]>>) -> Result<Option<Value<&[u8]>>, OpError> {
    match value {
        Some(Value { kind: Kind::String, .. }) | None => Ok(value),
        Some(_) => Err(OpError::WrongType),
    }
}
