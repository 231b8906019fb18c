//! The memtable, which holds the newest writes: for each space, a map from each key to the last write to it.

use std::mem::{replace, take};
use std::ops::{Index, IndexMut};

use crate::bytes::Bytes;
use crate::key::{Key, Record, SPACES, Value};
use crate::tree::key_map::KeyMap;
use crate::tree::totals::RECORD_HEAD_BYTES;

/// About how much memory a record takes in the list, the hash index and the tree of its map.
pub(super) const RECORD_MEMORY_BYTES: u64 = 144;

/// A key's new value, or `None` for a tombstone.
pub(crate) type Write = Option<Value>;

/// Writes that are in no snapshot yet.
#[derive(Clone, Debug)]
pub(crate) struct MemTable(Vec<Space>);

/// The writes to one space.
#[derive(Clone, Debug, Default)]
pub(crate) struct Space {
    writes: KeyMap<Write>,
    /// The sum of the lengths of keys and values.
    bytes: u64,
    /// The memory that the keys and values have allocated.
    heap_bytes: u64,
    /// Whether the space was cleared before these writes. Then its records in older tables are deleted.
    pub(crate) is_cleared: bool,
}

impl Default for MemTable {
    fn default() -> Self {
        Self(vec![Space::default(); SPACES])
    }
}

impl MemTable {
    /// Whether it has no records.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|space| space.len() == 0)
    }

    /// About how many bytes its records take in a snapshot.
    pub(crate) fn record_bytes(&self) -> u64 {
        self.0.iter().map(Space::record_bytes).sum()
    }

    /// Its approximate memory use, excluding the log entries that it points into.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.0.iter().map(Space::memory_bytes).sum()
    }

    /// A bit for each space that was cleared.
    pub(crate) fn cleared_spaces(&self) -> u64 {
        self.0.iter().rev().fold(0, |bits, space| (bits << 1) | u64::from(space.is_cleared))
    }

    /// Adds the writes of `newer`, which came later.
    pub(crate) fn extend(&mut self, newer: Self) {
        for (space, newer) in self.0.iter_mut().zip(newer.0) {
            if newer.is_cleared {
                *space = newer;
            } else {
                for (key, write) in newer.writes.into_entries() {
                    space.put(key, write);
                }
            }
        }
    }

    /// Copies all keys and values that point into log entries, so that those entries can be freed.
    pub(crate) fn detach_from_log(&mut self) {
        let copy = |value: Value| Value { bytes: value.bytes.detached(), ..value };
        for space in &mut self.0 {
            let attached = take(space);
            space.is_cleared = attached.is_cleared;
            for (key, write) in attached.writes.into_entries() {
                space.put(key.detached(), write.map(copy));
            }
        }
    }

    /// Every write, in order.
    pub(crate) fn all(&self) -> impl Iterator<Item = Record<'_>> + Clone {
        self.0.iter().flat_map(|space| space.iter_from(0))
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
    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    pub(crate) fn record_bytes(&self) -> u64 {
        self.bytes + RECORD_HEAD_BYTES * self.writes.len() as u64
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.heap_bytes + RECORD_MEMORY_BYTES * self.writes.len() as u64
    }

    /// The last write to `key`, if there is one here.
    #[inline]
    pub(crate) fn get(&self, key: &Key) -> Option<Record<'_>> {
        self.writes.get(key).map(record)
    }

    /// One of the keys at `position`, and the last write to it.
    #[inline]
    pub(super) fn entry_at(&self, position: u64) -> Option<(&Key, &Write)> {
        self.writes.listed_at(position)
    }

    /// Stores a write, and returns the write that it replaces.
    pub(crate) fn put(&mut self, key: Key, write: Write) -> Option<Write> {
        self.bytes += len_of(&write);
        self.heap_bytes += heap_bytes_of(&write);
        if let Some(held) = self.writes.get_mut(&key) {
            self.bytes -= len_of(held);
            self.heap_bytes -= heap_bytes_of(held);
            return Some(replace(held, write));
        }

        self.bytes += key.bytes().len() as u64;
        self.heap_bytes += key.heap_bytes();
        self.writes.add(key, write);
        None
    }

    /// Forgets the write to `key`, and returns it.
    pub(crate) fn remove(&mut self, key: &Key) -> Option<Write> {
        let (key, old) = self.writes.remove(key)?;
        self.bytes -= key.bytes().len() as u64 + len_of(&old);
        self.heap_bytes -= key.heap_bytes() + heap_bytes_of(&old);
        Some(old)
    }

    /// Moves the bytes out of the value of `key`, if this table has one, and leaves the value empty.
    pub(crate) fn take_bytes(&mut self, key: &Key) -> Option<Bytes> {
        let bytes = take(&mut self.writes.get_mut(key)?.as_mut()?.bytes);
        self.bytes -= bytes.len() as u64;
        self.heap_bytes -= bytes.heap_bytes();
        Some(bytes)
    }

    /// The bytes of the value of `key`, if this table has one.
    pub(crate) fn bytes_of(&self, key: &Key) -> Option<&Bytes> {
        Some(&self.writes.get(key)?.1.as_ref()?.bytes)
    }

    /// Every write from this position on, in order.
    pub(crate) fn iter_from(&self, position: u64) -> impl Iterator<Item = Record<'_>> + Clone {
        self.writes.iter_from(position).map(record)
    }
}

fn len_of(write: &Write) -> u64 {
    write.as_ref().map_or(0, |value| value.bytes.len() as u64)
}

pub(super) fn heap_bytes_of(write: &Write) -> u64 {
    write.as_ref().map_or(0, |value| value.bytes.heap_bytes())
}

#[inline]
fn record<'a>((key, write): (&'a Key, &'a Write)) -> Record<'a> {
    Record { key: key.borrowed(), value: write.as_ref().map(Value::borrowed) }
}

#[cfg(test)]
mod tests;
