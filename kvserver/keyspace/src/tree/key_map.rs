//! An ordered map from keys, with a hash index for single keys.
//!
//! A search in a large B-tree has a cache miss at each level, and a command makes several searches. So lookups avoid
//! the B-tree. The entries are stored in a list, and a hash table finds them by their key's 64-bit position. The B-tree
//! only keeps the positions in order, for range scans.

use std::collections::{BTreeMap, hash_map};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::iter;
use std::mem::replace;

use crate::key::Key;

/// The hash index is split into this many tables, so that resizing one of them does not stall the applier for long.
const TABLES: usize = 32;

/// The list grows in pages of this many entries, so that growing never doubles its memory.
const PAGE_ENTRIES: usize = 512;

/// The index of an entry in the list.
type EntryIndex = u32;

#[expect(clippy::disallowed_types, reason = "it is only searched, and never read in its order")]
type Table = hash_map::HashMap<u64, EntryIndex, PositionHasher>;

#[derive(Clone, Debug)]
pub(super) struct KeyMap<V> {
    /// The list, with at most one entry for each position.
    pages: Vec<Vec<(Key, V)>>,
    /// The hash index. It is allocated when the first entry is added.
    tables: Vec<Table>,
    order: BTreeMap<u64, EntryIndex>,
    /// The entries whose position already belonged to another key when they were added.
    colliding: BTreeMap<Key, V>,
}

impl<V> Default for KeyMap<V> {
    fn default() -> Self {
        Self {
            pages: Vec::new(),
            tables: Vec::new(),
            order: BTreeMap::new(),
            colliding: BTreeMap::new(),
        }
    }
}

impl<V> KeyMap<V> {
    pub(super) fn len(&self) -> usize {
        self.order.len() + self.colliding.len()
    }

    #[inline]
    pub(super) fn get(&self, key: &Key) -> Option<(&Key, &V)> {
        let listed = self.listed_at(key.position()).filter(|(listed, _)| *listed == key);
        listed.or_else(|| self.colliding.get_key_value(key))
    }

    /// The entry in the list that has this position. It ignores the entries in `colliding`.
    #[inline]
    pub(super) fn listed_at(&self, position: u64) -> Option<(&Key, &V)> {
        self.index_at(position).map(|index| self.at(index))
    }

    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        match self.index_of(key) {
            Some(index) => Some(&mut self.at_mut(index).1),
            None => self.colliding.get_mut(key),
        }
    }

    /// Adds a key that the map does not have.
    pub(super) fn add(&mut self, key: Key, value: V) {
        if self.tables.is_empty() {
            let seed = RandomState::new().hash_one(());
            self.tables.resize_with(TABLES, || Table::with_hasher(PositionHasher(seed)));
        }

        let position = key.position();
        let hash_map::Entry::Vacant(free) = self.tables[table_of(position)].entry(position) else {
            self.colliding.insert(key, value);
            return;
        };
        let len = self.order.len();
        let index = *free.insert(
            EntryIndex::try_from(len).expect("memory runs out before the entry index overflows"),
        );
        self.order.insert(position, index);
        if self.pages.len() == len / PAGE_ENTRIES {
            self.pages.push(Vec::with_capacity(len.min(PAGE_ENTRIES)));
        }
        self.pages[len / PAGE_ENTRIES].push((key, value));
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<(Key, V)> {
        let Some(index) = self.index_of(key) else { return self.colliding.remove_entry(key) };
        let table = &mut self.tables[table_of(key.position())];
        table.remove(&key.position());
        if table.capacity() > PAGE_ENTRIES + 8 * table.len() {
            table.shrink_to_fit();
        }
        self.order.remove(&key.position());

        // The last entry fills the gap.
        let last_index = self.order.len();
        self.pages.truncate(last_index / PAGE_ENTRIES + 1);
        let last = self.pages[last_index / PAGE_ENTRIES].pop().expect("each index has an entry");
        if index as usize == last_index {
            return Some(last);
        }
        let position = last.0.position();
        self.tables[table_of(position)].insert(position, index);
        self.order.insert(position, index);
        Some(replace(self.at_mut(index), last))
    }

    /// The entries from this position on, in order.
    pub(super) fn iter_from(&self, position: u64) -> impl Iterator<Item = (&Key, &V)> + Clone {
        let mut listed = self.order.range(position..).map(|(_, index)| self.at(*index)).peekable();
        let mut colliding = self.colliding.range(Key::lowest_at(position)..).peekable();
        iter::from_fn(move || {
            let comes_first =
                |(key, _): &(&Key, &V)| listed.peek().is_none_or(|next| *key < next.0);
            colliding.next_if(comes_first).or_else(|| listed.next())
        })
    }

    /// All entries, in no order.
    pub(super) fn into_entries(self) -> impl Iterator<Item = (Key, V)> {
        self.pages.into_iter().flatten().chain(self.colliding)
    }

    #[inline]
    fn index_of(&self, key: &Key) -> Option<EntryIndex> {
        self.index_at(key.position()).filter(|index| self.at(*index).0 == key)
    }

    #[inline]
    fn index_at(&self, position: u64) -> Option<EntryIndex> {
        self.tables.get(table_of(position))?.get(&position).copied()
    }

    fn at(&self, index: EntryIndex) -> (&Key, &V) {
        let (key, value) =
            &self.pages[index as usize / PAGE_ENTRIES][index as usize % PAGE_ENTRIES];
        (key, value)
    }

    fn at_mut(&mut self, index: EntryIndex) -> &mut (Key, V) {
        &mut self.pages[index as usize / PAGE_ENTRIES][index as usize % PAGE_ENTRIES]
    }
}

fn table_of(position: u64) -> usize {
    position as usize % TABLES
}

/// Hashes a position with a secret random seed, so that clients cannot choose keys that collide in one bucket.
#[derive(Clone, Copy, Debug)]
struct PositionHasher(u64);

impl BuildHasher for PositionHasher {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for PositionHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a position is hashed as one number");
    }

    fn write_u64(&mut self, position: u64) {
        let product = u128::from(self.0 ^ position) * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> u64::BITS) as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests;
