//! One database as a request sees it: at one point of the log, and without the keys that have expired.
//!
//! Commands read and write keys through these methods only. The methods keep the limits on keys and
//! values, and charge the request's budget for the values that they copy.

use std::collections::BTreeSet;
use std::mem;

use crate::budget::Budget;
use crate::bytes::{Bytes, LogEntry};
use crate::clock::Clock;
use crate::key::{Key, KeyRef, Value, space_begin};
use crate::keyspace::{Keyspace, Savepoint};
use crate::level::{Level, Rules};
use crate::operation::{Expiry, KEY_BYTES_MAX, OpError, VALUE_BYTES_MAX};

/// The access of one request to the keys and values.
pub struct Database<'a> {
    access: Access<'a>,
    /// The entry of the log that holds the request. Long keys and values are not copied out of it.
    pub(crate) entry: LogEntry<'a>,
    /// The number of the selected database.
    pub(crate) db: u8,
    /// The index of the request's entry; 0 in a read.
    pub(crate) index: u64,
    /// The time that clients are told.
    ///
    /// In a read this is the leader's time, which is ahead of the keyspace's clock. Even then the
    /// keyspace's clock alone decides whether a key has expired: the next leader's time may be behind
    /// this one's, and no expired key may come back.
    pub(crate) clock: Clock,
    pub(crate) budget: Budget,
    /// The keys whose values this request has changed in place since its latest savepoint. The next
    /// such change needs no copy, at any peer.
    edited: BTreeSet<Key>,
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
        let budget = Budget::shared(keyspace.level().rules());
        let access = Access::Read(keyspace);
        Self { access, entry: None, db: 0, index: 0, clock, budget, edited: BTreeSet::new() }
    }

    /// Database 0, for the entry at `index` of the log.
    pub fn writing(keyspace: &'a mut Keyspace, index: u64, entry: LogEntry<'a>) -> Self {
        let clock = keyspace.clock;
        let budget = Budget::shared(keyspace.level().rules());
        let access = Access::Write(keyspace);
        Self { access, entry, db: 0, index, clock, budget, edited: BTreeSet::new() }
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        self.access.keyspace()
    }

    /// The level by which the request is executed.
    pub(crate) fn level(&self) -> Level {
        self.keyspace().level()
    }

    /// The prices, limits and behaviours of that level.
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

    /// Calls `action` with database `db` selected, and then selects the present database again.
    pub(crate) fn in_database<T>(&mut self, db: u8, action: impl FnOnce(&mut Self) -> T) -> T {
        let selected = mem::replace(&mut self.db, db);
        let result = action(self);
        self.db = selected;
        result
    }

    fn key(&self, key: &[u8]) -> Key {
        Key::new(self.db, key, self.entry)
    }
}

/// Reading.
impl Database<'_> {
    /// The value of `key`, with its deadline.
    pub(crate) fn value(&self, key: &[u8]) -> Option<Value<&[u8]>> {
        self.keyspace().get(&self.key(key))
    }

    /// The bytes of the value of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.value(key).map(|value| value.bytes)
    }

    /// The bytes of the value of `key`; no bytes for a missing key.
    pub(crate) fn get_or_empty(&self, key: &[u8]) -> &[u8] {
        self.get(key).unwrap_or_default()
    }

    /// A copy of the value of `key` for a reply. Fails if the request's answers have no room for it.
    pub(crate) fn get_for_reply(&mut self, key: &[u8]) -> Result<Option<Bytes>, OpError> {
        let value = self.access.keyspace().get(&self.key(key)).map(|value| value.bytes);
        self.budget.charge_answer(value.map_or(0, <[u8]>::len))?;
        Ok(value.map(Bytes::from))
    }

    /// A copy of the value of `key`, to be written again. The copy is charged as work.
    pub(crate) fn get_for_rewrite(&mut self, key: &[u8]) -> Result<Option<Value>, OpError> {
        let Some(value) = self.access.keyspace().get(&self.key(key)) else { return Ok(None) };
        self.budget.charge_work(value.bytes.len())?;
        Ok(Some(value.to_owned_value()))
    }

    /// Charges the work of reading through the whole value of `key`, and returns its length.
    pub(crate) fn charge_for_reading(&mut self, key: &[u8]) -> Result<usize, OpError> {
        let len = self.get_or_empty(key).len();
        self.budget.charge_work(len)?;
        Ok(len)
    }

    /// The keys in order, starting at the database's first position plus `offset`. Each comes with
    /// whether it is alive, which is to say not expired. The caller charges the budget for each key.
    pub(crate) fn keys_from(
        &mut self,
        offset: u64,
    ) -> (impl Iterator<Item = (KeyRef<'_>, bool)>, &mut Budget) {
        let keyspace = self.access.keyspace();
        let records = keyspace.tree.iter_from(space_begin(self.db) + offset);
        let keys =
            records.filter_map(|record| Some((record.key, keyspace.is_alive(&record.value?))));
        (keys, &mut self.budget)
    }

    /// How many keys there are. As in Redis, expired keys count until they are removed.
    pub(crate) fn key_count(&mut self) -> u64 {
        // Keep a running count, so that later calls do not count all new writes again.
        if let Some(keyspace) = self.writable() {
            keyspace.tree.set_counting(true);
        }
        self.keyspace().tree.totals()[self.db].records
    }

    /// The deadline that `key` would have with `expiry`.
    pub(crate) fn deadline_for(&self, key: &[u8], expiry: Expiry) -> Option<u64> {
        match expiry {
            Expiry::Never => None,
            Expiry::Keep => self.value(key)?.deadline,
            Expiry::AfterMillis(millis) => Some(self.clock.millis().saturating_add(millis)),
            Expiry::AtUnixMillis(millis) => Some(self.clock.deadline_at(millis)),
        }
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
        check_lengths(key, value.len())?;
        self.write(self.key(key), Bytes::in_entry(value, self.entry), deadline);
        Ok(())
    }

    /// Sets the value and the expiry of `key`. A time that has come already deletes the key instead.
    pub(crate) fn set(&mut self, key: &[u8], value: &[u8], expiry: Expiry) -> Result<(), OpError> {
        let deadline = self.deadline_for(key, expiry);
        let is_due = deadline.is_some_and(|deadline| deadline <= self.clock.millis());
        if is_due && expiry != Expiry::Keep {
            self.remove(key);
            return Ok(());
        }
        self.put(key, value, deadline)
    }

    /// Gives `key` another expiry. Returns whether the key existed.
    pub(crate) fn expire(&mut self, key: &[u8], expiry: Expiry) -> Result<bool, OpError> {
        let Some(value) = self.get_for_rewrite(key)? else { return Ok(false) };
        self.set(key, &value.bytes, expiry)?;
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
        check_lengths(key, len_min)?;
        let key = self.key(key);
        let old = self.access.keyspace().get(&key);
        let exists = old.is_some();
        let Value { bytes: old_bytes, deadline, .. } = old.unwrap_or_default();
        self.budget.charge_work(len_min.saturating_sub(old_bytes.len()))?;

        let mut bytes = if exists { self.take_bytes(&key) } else { Vec::new() };
        bytes.resize(bytes.len().max(len_min), 0);
        let result = change(&mut bytes);
        self.write(key, bytes.into(), deadline);
        Ok(result)
    }

    /// Appends `suffix` to the value of `key`, and returns the new length. A missing key is created,
    /// and an existing one keeps its deadline.
    pub(crate) fn append(&mut self, key: &[u8], suffix: &[u8]) -> Result<usize, OpError> {
        let key = self.key(key);
        let Value { bytes: old_bytes, deadline, .. } =
            self.keyspace().get(&key).unwrap_or_default();
        let len = old_bytes.len() + suffix.len();
        check_lengths(key.bytes(), len)?;

        let bytes = if old_bytes.is_empty() {
            Bytes::in_entry(suffix, self.entry)
        } else {
            let mut bytes = self.take_bytes(&key);
            bytes.extend_from_slice(suffix);
            bytes.into()
        };
        self.write(key, bytes, deadline);
        Ok(len)
    }

    /// Deletes `key`. Returns whether it existed.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let key = self.key(key);
        let exists = self.keyspace().get(&key).is_some();
        if exists {
            self.keyspace_mut().write(key, None);
        }
        exists
    }

    /// Deletes all keys of the selected database.
    pub(crate) fn clear(&mut self) {
        let db = self.db;
        self.keyspace_mut().clear(db);
    }

    /// The bytes of the value of `key`, for a caller that changes them and writes the key next.
    fn take_bytes(&mut self, key: &Key) -> Vec<u8> {
        let is_rewritten = !self.edited.insert(key.clone());
        self.keyspace_mut().tree.take_bytes(key, is_rewritten)
    }

    fn write(&mut self, key: Key, bytes: Bytes, deadline: Option<u64>) {
        // A snapshot of version 4 does not say which entry changed a key, and each peer may have taken
        // its snapshot at another index. All such snapshots end before the first stamp. So a write
        // before that stamp notes no index either, and the peers end up with equal states.
        let is_before_first_stamp = self.clock.term == 0;
        let changed = if is_before_first_stamp { 0 } else { self.index };
        self.keyspace_mut().write(key, Some(Value { bytes, deadline, changed }));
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

/// Fails if the key or the value is too long to be stored.
pub(crate) fn check_lengths(key: &[u8], value_len: usize) -> Result<(), OpError> {
    if key.len() > KEY_BYTES_MAX {
        return Err(OpError::KeyTooLong);
    }
    if value_len > VALUE_BYTES_MAX {
        return Err(OpError::ValueTooLong);
    }
    Ok(())
}
