//! The hash table in which one thread counts keys. It makes no allocation per key.
//!
//! A *short* key, of up to 16 bytes, is stored inline in its slot. *Long* keys are appended to a
//! separate buffer. Keys are added in batches: the slots of a whole batch are prefetched before the
//! first is read, so that their cache misses overlap.

use std::ops::Deref;

use crate::engine::simd;

/// The positions of keys in a text, as alternating start and end offsets.
pub(super) type Spans = [u32];

/// The length of the longest key that is stored in its slot.
const SHORT_KEY_BYTES: usize = 16;

/// This many bytes must follow the last key of a text, because each key is loaded as 16 bytes.
pub(super) const PADDING: usize = SHORT_KEY_BYTES;

/// The number of keys whose slots are prefetched together.
const BATCH: usize = 32;

const SLOTS_MIN: usize = 1 << 12;

/// The table grows when more than this many eighths of its slots are used.
const LOAD_EIGHTHS_MAX: usize = 5;

/// A slot: a key with its count, or all zeros if the slot is empty.
#[derive(Clone, Copy, Default)]
pub(super) struct Entry {
    /// The first eight bytes of the key, little-endian, padded with zeros.
    first: u64,
    /// The next eight bytes of a short key, or the offset of a long key in the table's text.
    rest: u64,
    count: u64,
    /// The length of the key plus one, so that the empty key differs from an empty slot.
    size: u32,
    hash: u32,
}

/// The counts of one thread.
pub(super) struct Table {
    /// Open addressing with linear probing. The number of slots is a power of two.
    slots: Vec<Entry>,
    used: usize,
    /// The long keys.
    text: Vec<u8>,
    seed: Seed,
    bytes_max: usize,
}

/// The seed of the hash function. It is random, to prevent inputs that are crafted to make all keys
/// collide.
#[derive(Clone, Copy)]
pub(super) struct Seed([u64; 2]);

impl Seed {
    pub(super) fn random() -> Self {
        use std::hash::{BuildHasher as _, RandomState};
        Self([RandomState::new().hash_one(1), RandomState::new().hash_one(2)])
    }

    /// Hashes 16 bytes by a folded multiplication.
    #[inline(always)]
    fn mix(self, first: u64, rest: u64) -> u64 {
        let product = u128::from(first ^ self.0[0]) * u128::from(rest ^ self.0[1]);
        product as u64 ^ (product >> 64) as u64
    }

    fn hash(self, key: &[u8]) -> u32 {
        let words = key.chunks(16).map(halves);
        words.fold(key.len() as u64, |hash, [first, rest]| self.mix(first ^ hash, rest)) as u32
    }
}

/// For each length of a short key, the masks that clear the bytes after the key.
const MASKS: [[u64; 2]; 17] = {
    let mut masks = [[0; 2]; 17];
    let mut length = 1;
    while length <= 16 {
        masks[length] = if length <= 8 {
            [u64::MAX >> (64 - 8 * length), 0]
        } else {
            [u64::MAX, u64::MAX >> (128 - 8 * length)]
        };
        length += 1;
    }
    masks
};

/// Up to 16 bytes as two little-endian numbers.
fn halves(bytes: &[u8]) -> [u64; 2] {
    let mut all = [0; 16];
    all[..bytes.len()].copy_from_slice(bytes);
    let all = u128::from_le_bytes(all);
    [all as u64, (all >> 64) as u64]
}

impl Table {
    /// A table that grows to about `bytes_max` of memory.
    pub(super) fn new(seed: Seed, bytes_max: usize) -> Self {
        let slots = vec![Entry::default(); SLOTS_MIN];
        Self { slots, used: 0, text: Vec::new(), seed, bytes_max }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Counts the keys of `text` whose offsets are in `spans`. Returns how many elements of `spans` it has consumed,
    /// two per key. If that is fewer than all, the table is full.
    pub(super) fn add(&mut self, text: &[u8], spans: &Spans) -> usize {
        let mut taken = 0;
        let mut batch = [Entry::default(); BATCH];
        for spans in spans.chunks(2 * BATCH) {
            if !self.has_room(BATCH) {
                break;
            }

            let (pairs, _) = spans.as_chunks::<2>();
            for (entry, span) in batch.iter_mut().zip(pairs) {
                *entry = self.entry(text, span[0] as usize, span[1] as usize);
                simd::prefetch(&self.slots, entry.hash as usize & (self.slots.len() - 1));
            }

            for (entry, span) in batch[..pairs.len()].iter().zip(pairs) {
                if entry.is_long() {
                    self.count_long(entry, &text[span[0] as usize..span[1] as usize]);
                } else {
                    self.count_short(entry);
                }
            }
            taken += spans.len();
        }
        taken
    }

    /// The entry for one occurrence of the key `text[start..end]`.
    #[inline(always)]
    fn entry(&self, text: &[u8], start: usize, end: usize) -> Entry {
        let length = end - start;
        let bytes: [u8; 16] = text[start..start + 16].try_into().expect("16 bytes");
        let bytes = u128::from_le_bytes(bytes);
        let mut first = bytes as u64;
        let mut rest = (bytes >> 64) as u64;

        let hash = if let Some(mask) = MASKS.get(length) {
            first &= mask[0];
            rest &= mask[1];
            self.seed.mix(first, rest) as u32
        } else {
            self.seed.hash(&text[start..end])
        };
        Entry { first, rest, count: 1, size: length as u32 + 1, hash }
    }

    #[inline(always)]
    fn count_short(&mut self, entry: &Entry) {
        let mut at = entry.hash as usize;
        loop {
            let mask = self.slots.len() - 1;
            let slot = &mut self.slots[at & mask];
            if slot.first == entry.first && slot.rest == entry.rest && slot.size == entry.size {
                slot.count += 1;
                return;
            }
            if slot.size == 0 {
                *slot = *entry;
                self.used += 1;
                return;
            }
            at += 1;
        }
    }

    fn count_long(&mut self, entry: &Entry, key: &[u8]) {
        let mut at = entry.hash as usize;
        loop {
            let mask = self.slots.len() - 1;
            let slot = &mut self.slots[at & mask];
            if slot.size == 0 {
                *slot = Entry { rest: self.text.len() as u64, ..*entry };
                self.text.extend_from_slice(key);
                self.used += 1;
                return;
            }
            if slot.hash == entry.hash
                && slot.size == entry.size
                && slot.first == entry.first
                && self.text[slot.rest as usize..][..key.len()] == *key
            {
                slot.count += 1;
                return;
            }
            at += 1;
        }
    }

    /// Makes room for `more` keys, and returns `false` if the memory does not allow that.
    fn has_room(&mut self, more: usize) -> bool {
        let bytes = |slots| slots * size_of::<Entry>();
        let count = self.slots.len();
        if self.text.len() + bytes(count) > self.bytes_max && self.used > 0 {
            return false;
        }
        if (self.used + more) * 8 <= count * LOAD_EIGHTHS_MAX {
            return true;
        }

        // While the table grows, it holds both the old slots and twice as many new ones.
        if self.text.len() + bytes(3 * count) > self.bytes_max && count > SLOTS_MIN {
            return false;
        }
        self.double();
        true
    }

    fn double(&mut self) {
        let count = self.slots.len();
        let mask = 2 * count - 1;
        let old = std::mem::replace(&mut self.slots, simd::in_huge_pages(2 * count));
        for entry in old.iter().filter(|entry| entry.size > 0) {
            let mut at = entry.hash as usize;
            while self.slots[at & mask].size > 0 {
                at += 1;
            }
            self.slots[at & mask] = *entry;
        }
    }

    /// Takes the counts out, sorted by key. The table cannot count afterwards.
    pub(super) fn take_sorted(&mut self) -> Sorted {
        Sorted::new(std::mem::take(&mut self.slots), std::mem::take(&mut self.text))
    }

    /// Passes the counts to `write`, sorted by key, and leaves the table empty for further keys.
    pub(super) fn drain<T>(&mut self, write: impl FnOnce(&Sorted) -> T) -> T {
        let count = self.slots.len();
        let sorted = self.take_sorted();
        let written = write(&sorted);

        self.slots = sorted.entries;
        self.text = sorted.text;
        self.slots.clear();
        self.text.clear();

        // Double the number of slots now if the memory allows it. Growing a table that has keys needs the old and the
        // new array at once, but an empty table has nothing to copy. It can therefore reach a size that `has_room` had
        // refused.
        let is_small = 3 * count * size_of::<Entry>() < self.bytes_max;
        self.slots.resize(if is_small { 2 * count } else { count }, Entry::default());
        self.used = 0;
        written
    }
}

/// The keys of a table in sorted order, with their counts.
pub(super) struct Sorted {
    /// The table's entries in key order. Unlike in `Table`, the key bytes are stored big-endian, so that comparing the
    /// integers compares the keys.
    entries: Vec<Entry>,
    text: Vec<u8>,
}

impl Sorted {
    fn new(mut entries: Vec<Entry>, text: Vec<u8>) -> Self {
        entries.retain(|entry| entry.size > 0);
        for entry in &mut entries {
            entry.first = entry.first.swap_bytes();
            if !entry.is_long() {
                entry.rest = entry.rest.swap_bytes();
            }
        }

        entries.sort_unstable_by(|a, b| {
            a.first.cmp(&b.first).then_with(|| {
                if a.is_long() || b.is_long() {
                    a.key(&text).cmp(&b.key(&text))
                } else {
                    (a.rest, a.size).cmp(&(b.rest, b.size))
                }
            })
        });
        Self { entries, text }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The key at `index` and its count.
    pub(super) fn get(&self, index: usize) -> Option<(Key<'_>, u64)> {
        self.entries.get(index).map(|entry| (entry.key(&self.text), entry.count))
    }

    /// Prefetches the key at `index` if it is a long one.
    pub(super) fn prefetch(&self, index: usize) {
        if let Some(entry) = self.entries.get(index).filter(|entry| entry.is_long()) {
            simd::prefetch(&self.text, entry.rest as usize);
        }
    }

    /// The index of the first key that is not less than `key`.
    pub(super) fn index_of(&self, key: &[u8]) -> usize {
        self.entries.partition_point(|entry| *entry.key(&self.text) < *key)
    }
}

/// A key of a sorted table.
#[derive(Clone, Copy)]
pub(super) enum Key<'a> {
    Short([u8; 16], usize),
    Long(&'a [u8]),
}

impl Deref for Key<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short(key, length) => &key[..*length],
            Self::Long(key) => key,
        }
    }
}

impl Entry {
    fn is_long(&self) -> bool {
        self.size > SHORT_KEY_BYTES as u32 + 1
    }

    /// The key of an entry of a [`Sorted`] table, whose long keys are in `text`.
    fn key<'a>(&self, text: &'a [u8]) -> Key<'a> {
        let length = self.size as usize - 1;
        if self.is_long() {
            return Key::Long(&text[self.rest as usize..][..length]);
        }
        let all = u128::from(self.first) << 64 | u128::from(self.rest);
        Key::Short(all.to_be_bytes(), length)
    }
}
