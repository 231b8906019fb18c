//! One database as an operation sees it: at one point of the log, without the keys that have expired.

use crate::budget::Budget;
use crate::bytes::{Bytes, Entry};
use crate::clock::Clock;
use crate::key::{Key, Place, Value, space_begin};
use crate::keyspace::Keyspace;
use crate::operation::{Expiry, KEY_BYTES_MAX, OpError, VALUE_BYTES_MAX};

/// The access of one request to the keys and values. A write through one that is [for reading](Self::reading) panics.
pub struct Database<'a> {
    access: Access<'a>,
    /// Keys and values that lie in this entry of the log may stay there.
    pub entry: Entry<'a>,
    /// The selected database.
    pub db: u8,
    /// The index of the entry; 0 in a read.
    pub index: u64,
    /// The time to tell clients. In a read it is the leader's, and ahead of the state's clock, which alone says whether a
    /// key has expired: the next leader may be behind this one, and no key may come back.
    pub clock: Clock,
    pub budget: Budget,
}

enum Access<'a> {
    Read(&'a Keyspace),
    Write(&'a mut Keyspace),
}

impl<'a> Database<'a> {
    /// Database 0, for a read outside the log.
    pub fn reading(keyspace: &'a Keyspace, clock: Clock) -> Self {
        let (access, budget) = (Access::Read(keyspace), Budget::default());
        Self { access, entry: None, db: 0, index: 0, clock, budget }
    }

    /// Database 0, for the entry at `index`.
    pub fn writing(keyspace: &'a mut Keyspace, index: u64, entry: Entry<'a>) -> Self {
        let (clock, budget) = (keyspace.clock, Budget::default());
        Self { access: Access::Write(keyspace), entry, db: 0, index, clock, budget }
    }

    pub fn keyspace(&self) -> &Keyspace {
        self.access.keyspace()
    }

    pub fn keyspace_mut(&mut self) -> &mut Keyspace {
        self.writable().expect("a read changes nothing")
    }

    /// The keyspace, unless this is a read.
    pub fn writable(&mut self) -> Option<&mut Keyspace> {
        match &mut self.access {
            Access::Read(_) => None,
            Access::Write(keyspace) => Some(keyspace),
        }
    }

    pub fn value(&self, key: &[u8]) -> Option<Value<&[u8]>> {
        self.keyspace().get(&self.key(key))
    }

    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.value(key).map(|value| value.bytes)
    }

    /// A copy of the value for an answer, if the budget has room for it.
    pub fn copy(&mut self, key: &[u8]) -> Result<Option<Bytes>, OpError> {
        let value = self.access.keyspace().get(&self.key(key)).map(|value| value.bytes);
        self.budget.spend(value.map_or(0, <[u8]>::len))?;
        Ok(value.map(Bytes::from))
    }

    /// Takes the work of going through the value from the budget. Returns its length.
    pub fn work_on(&mut self, key: &[u8]) -> Result<usize, OpError> {
        let len = self.get(key).map_or(0, <[u8]>::len);
        self.budget.work(len).map(|()| len)
    }

    /// A copy of the value, to be written again, and its deadline.
    pub fn duplicate(&mut self, key: &[u8]) -> Result<Option<(Bytes, Option<u64>)>, OpError> {
        let Some(value) = self.access.keyspace().get(&self.key(key)) else { return Ok(None) };
        self.budget.work(value.bytes.len())?;
        Ok(Some((value.bytes.into(), value.deadline)))
    }

    /// The keys from `offset` behind the database's first position on, each with whether it is alive; and the budget.
    pub fn keys_from(
        &mut self,
        offset: u64,
    ) -> (impl Iterator<Item = (Place<'_>, bool)>, &mut Budget) {
        let keyspace = self.access.keyspace();
        let records = keyspace.tree.from(space_begin(self.db) + offset);
        let keys =
            records.filter_map(|record| Some((record.place, keyspace.is_alive(&record.value?))));
        (keys, &mut self.budget)
    }

    /// How many keys there are. As in Redis, keys that have expired count until they are removed.
    pub fn len(&mut self) -> u64 {
        if let Some(keyspace) = self.writable() {
            // Others may ask; each would count everything again.
            keyspace.tree.set_counting(true);
        }
        self.keyspace().tree.totals()[self.db].len
    }

    pub fn put(&mut self, key: &[u8], value: &[u8], deadline: Option<u64>) -> Result<(), OpError> {
        check_lengths(key, value.len())?;
        self.write(self.key(key), Bytes::in_entry(value, self.entry), deadline);
        Ok(())
    }

    /// [`put`](Self::put); or deletes the key, if `expiry` is a time that has come.
    pub fn set(&mut self, key: &[u8], value: &[u8], expiry: Expiry) -> Result<(), OpError> {
        let deadline = self.deadline_for(key, expiry);
        if expiry != Expiry::Keep && deadline.is_some_and(|at| at <= self.clock.millis()) {
            self.remove(key);
            return Ok(());
        }
        self.put(key, value, deadline)
    }

    /// Gives a key another expiry; whether it exists.
    pub fn expire(&mut self, key: &[u8], expiry: Expiry) -> Result<bool, OpError> {
        let Some((value, _)) = self.duplicate(key)? else { return Ok(false) };
        self.set(key, &value, expiry).map(|()| true)
    }

    /// The deadline that `expiry` gives to `key`.
    pub fn deadline_for(&self, key: &[u8], expiry: Expiry) -> Option<u64> {
        match expiry {
            Expiry::Never => None,
            Expiry::Keep => self.value(key)?.deadline,
            Expiry::AfterMillis(millis) => Some(self.clock.millis().saturating_add(millis)),
            Expiry::AtUnixMillis(millis) => Some(self.clock.deadline_at(millis)),
        }
    }

    /// Changes a value in place, once it is filled up with zeros to `len_min` bytes. It keeps its deadline.
    pub fn edit<T>(
        &mut self,
        key: &[u8],
        len_min: usize,
        change: impl FnOnce(&mut [u8]) -> T,
    ) -> Result<T, OpError> {
        check_lengths(key, len_min)?;
        let key = self.key(key);
        let old = self.access.keyspace().get(&key);
        self.budget.work(len_min.saturating_sub(old.unwrap_or_default().bytes.len()))?;
        let (mut bytes, deadline) = match old.map(|value| value.deadline) {
            Some(deadline) => (self.keyspace_mut().tree.take_bytes(&key), deadline),
            None => (Vec::new(), None),
        };
        bytes.resize(bytes.len().max(len_min), 0);
        let result = change(&mut bytes);
        self.write(key, bytes.into(), deadline);
        Ok(result)
    }

    /// Adds to the end of a value, which keeps its deadline, or sets it. Returns the new length.
    pub fn append(&mut self, key: &[u8], more: &[u8]) -> Result<usize, OpError> {
        let key = self.key(key);
        let old = self.keyspace().get(&key).unwrap_or_default();
        let (len, deadline) = (old.bytes.len() + more.len(), old.deadline);
        check_lengths(key.place().key, len)?;
        let bytes = if old.bytes.is_empty() {
            Bytes::in_entry(more, self.entry)
        } else {
            let mut bytes = self.keyspace_mut().tree.take_bytes(&key);
            bytes.extend_from_slice(more);
            bytes.into()
        };
        self.write(key, bytes, deadline);
        Ok(len)
    }

    /// Deletes a key; whether it existed.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        let key = self.key(key);
        let exists = self.keyspace().get(&key).is_some();
        if exists {
            self.keyspace_mut().write(key, None);
        }
        exists
    }

    /// Deletes all keys.
    pub fn clear(&mut self) {
        let db = self.db;
        self.keyspace_mut().clear(db);
    }

    fn write(&mut self, key: Key, bytes: Bytes, deadline: Option<u64>) {
        // Snapshots of 0.1.0 have no indexes, and each peer has one of another moment. All of them end before the first stamp.
        let changed = if self.clock.term == 0 { 0 } else { self.index };
        self.keyspace_mut().write(key, Some(Value { bytes, deadline, changed }));
    }

    fn key(&self, key: &[u8]) -> Key {
        Key::new(self.db, key, self.entry)
    }
}

impl Access<'_> {
    fn keyspace(&self) -> &Keyspace {
        match self {
            Self::Read(keyspace) => keyspace,
            Self::Write(keyspace) => keyspace,
        }
    }
}

pub fn check_lengths(key: &[u8], value_len: usize) -> Result<(), OpError> {
    if key.len() > KEY_BYTES_MAX {
        return Err(OpError::KeyTooLong);
    }
    if value_len > VALUE_BYTES_MAX {
        return Err(OpError::ValueTooLong);
    }
    Ok(())
}
