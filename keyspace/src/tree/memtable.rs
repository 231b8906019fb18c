//! The newest writes, in memory: for each space, a map from each key to the last write to it.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::{Index, IndexMut};

use crate::bytes::Bytes;
use crate::key::{Key, Record, SPACES, Value};
use crate::tree::totals::RECORD_HEAD_BYTES;

/// A value, or `None` if the key was deleted.
pub type Write = Option<Value>;

/// Writes that are in no snapshot yet.
#[derive(Clone, Debug)]
pub struct MemTable(Vec<Space>);

/// The writes to one space.
#[derive(Clone, Debug, Default)]
pub struct Space {
    writes: BTreeMap<Key, Write>,
    /// The sum of the lengths of keys and values.
    bytes: u64,
    /// The space was cleared before these writes: its records in older tables do not count.
    pub is_cleared: bool,
}

impl Default for MemTable {
    fn default() -> Self {
        Self(vec![Space::default(); SPACES])
    }
}

impl MemTable {
    /// Whether it has no records.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|space| space.writes.is_empty())
    }

    /// About how many bytes its records take in a snapshot.
    pub fn record_bytes(&self) -> u64 {
        self.0.iter().map(Space::record_bytes).sum()
    }

    /// A bit for each space that was cleared.
    pub fn cleared(&self) -> u64 {
        self.0.iter().rev().fold(0, |bits, space| (bits << 1) | u64::from(space.is_cleared))
    }

    /// Adds the writes of `newer`, which came later.
    pub fn extend(&mut self, newer: Self) {
        for (space, newer) in self.0.iter_mut().zip(newer.0) {
            if newer.is_cleared {
                *space = newer;
            } else {
                newer.writes.into_iter().for_each(|(key, write)| drop(space.put(key, write)));
            }
        }
    }

    /// Copies all keys and values that lie in entries of the log, so that the entries can go.
    pub fn leave_entries(&mut self) {
        let copy = |value: Value| Value { bytes: value.bytes.out_of_entry(), ..value };
        for space in &mut self.0 {
            let writes = take(&mut space.writes).into_iter();
            space.writes =
                writes.map(|(key, write)| (key.out_of_entry(), write.map(copy))).collect();
        }
    }

    /// Every write, in order.
    pub fn all(&self) -> impl Iterator<Item = Record<'_>> {
        self.0.iter().flat_map(|space| space.from(0))
    }
}

impl Index<u8> for MemTable {
    type Output = Space;

    fn index(&self, space: u8) -> &Space {
        &self.0[usize::from(space)]
    }
}

impl IndexMut<u8> for MemTable {
    fn index_mut(&mut self, space: u8) -> &mut Space {
        &mut self.0[usize::from(space)]
    }
}

impl Space {
    pub fn len(&self) -> usize {
        self.writes.len()
    }

    pub fn record_bytes(&self) -> u64 {
        self.bytes + RECORD_HEAD_BYTES * self.writes.len() as u64
    }

    /// The last write to `key`, if there is one here.
    pub fn get(&self, key: &Key) -> Option<Record<'_>> {
        self.writes.get_key_value(key).map(record)
    }

    /// Notes a write; returns the one that it replaces.
    pub fn put(&mut self, key: Key, write: Write) -> Option<Write> {
        let key_len = key.place().key.len() as u64;
        self.bytes += key_len + len_of(&write);
        self.writes.insert(key, write).inspect(|old| self.bytes -= key_len + len_of(old))
    }

    /// Forgets the write to `key`, and returns it.
    pub fn remove(&mut self, key: &Key) -> Option<Write> {
        let key_len = key.place().key.len() as u64;
        self.writes.remove(key).inspect(|old| self.bytes -= key_len + len_of(old))
    }

    /// Takes the bytes out of the value of `key`, if it has one here, and leaves an empty value.
    pub fn take_bytes(&mut self, key: &Key) -> Option<Bytes> {
        let bytes = take(&mut self.writes.get_mut(key)?.as_mut()?.bytes);
        self.bytes -= bytes.len() as u64;
        Some(bytes)
    }

    /// Every write from this position on, in order.
    pub fn from(&self, position: u64) -> impl Iterator<Item = Record<'_>> {
        self.writes.range(Key::first_of(position)..).map(record)
    }
}

fn len_of(write: &Write) -> u64 {
    write.as_ref().map_or(0, |value| value.bytes.len() as u64)
}

fn record<'a>((key, write): (&'a Key, &'a Write)) -> Record<'a> {
    Record { place: key.place(), value: write.as_ref().map(Value::borrowed) }
}

#[cfg(test)]
mod tests;
