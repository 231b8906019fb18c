//! Counts keys in a hash table that owns no strings.
//!
//! Keys of up to 16 bytes lie in the table itself, longer ones in one text beside it. Keys come by the block: 32 slots are
//! asked for before the first is looked at, so that the processor fetches them together.

use std::ops::Deref;

use super::super::simd;

/// Where keys lie in a text: beginnings and ends by turns. 16 more bytes must follow behind each beginning.
pub(super) type Spans = [u32];

/// How many bytes must follow the last key of a text.
pub(super) const PADDING: usize = 16;

/// So many slots are looked up together.
const BATCH: usize = 32;

const SLOTS_MIN: usize = 1 << 12;

/// A key and its count; an empty slot has none.
#[derive(Clone, Copy, Default)]
pub(super) struct Entry {
    /// The first eight bytes of the key, the first of them lowest; zeros behind a shorter one.
    first: u64,
    /// The next eight bytes, or where a key of more than 16 lies in the text.
    rest: u64,
    count: u64,
    /// One more than the length of the key. An empty slot has 0.
    size: u32,
    hash: u32,
}

/// The counts of one thread.
pub(super) struct Table {
    /// A power of two of them. A key is in the first slot that its hash leads to, or behind that.
    slots: Vec<Entry>,
    used: usize,
    /// The keys of more than 16 bytes.
    text: Vec<u8>,
    seed: Seed,
    bytes_max: usize,
}

/// Unknown to the writers of inputs, who could otherwise make keys that all lead to one slot.
#[derive(Clone, Copy)]
pub(super) struct Seed([u64; 2]);

impl Seed {
    pub(super) fn random() -> Self {
        use std::hash::{BuildHasher as _, RandomState};
        Self([RandomState::new().hash_one(1), RandomState::new().hash_one(2)])
    }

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

/// What a short key is, without the bytes behind it: by its length.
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

/// Up to 16 bytes as two numbers.
fn halves(bytes: &[u8]) -> [u64; 2] {
    let mut all = [0; 16];
    all[..bytes.len()].copy_from_slice(bytes);
    let all = u128::from_le_bytes(all);
    [all as u64, (all >> 64) as u64]
}

impl Table {
    /// Takes about `bytes_max` of memory.
    pub(super) fn new(seed: Seed, bytes_max: usize) -> Self {
        let slots = vec![Entry::default(); SLOTS_MIN];
        Self { slots, used: 0, text: Vec::new(), seed, bytes_max }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Counts the keys of `text` at `spans`. Gives back how many of the spans' numbers it took: fewer than all when its
    /// memory is full.
    pub(super) fn add(&mut self, text: &[u8], spans: &Spans) -> usize {
        let mut taken = 0;
        let mut batch = [Entry::default(); BATCH];
        for spans in spans.chunks(2 * BATCH) {
            if !self.has_room(BATCH) {
                break;
            }
            let count = spans.len() / 2;
            for (entry, span) in batch.iter_mut().zip(spans.chunks_exact(2)) {
                *entry = self.entry(text, span[0] as usize, span[1] as usize);
                simd::prefetch(&self.slots, entry.hash as usize & (self.slots.len() - 1));
            }
            for (entry, span) in batch[..count].iter().zip(spans.chunks_exact(2)) {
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

    #[inline(always)]
    fn entry(&self, text: &[u8], start: usize, end: usize) -> Entry {
        let length = end - start;
        let bytes: [u8; 16] = text[start..start + 16].try_into().expect("16 bytes");
        let bytes = u128::from_le_bytes(bytes);
        let (mut first, mut rest) = (bytes as u64, (bytes >> 64) as u64);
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

    /// Makes room for `more` keys, if there is memory for that.
    fn has_room(&mut self, more: usize) -> bool {
        let bytes = |slots| slots * size_of::<Entry>();
        let count = self.slots.len();
        if self.text.len() + bytes(count) > self.bytes_max && self.used > 0 {
            return false;
        }
        if (self.used + more) * 8 <= count * 5 {
            return true;
        }
        if self.text.len() + bytes(3 * count) > self.bytes_max && count > SLOTS_MIN {
            return false;
        }
        let old = std::mem::replace(&mut self.slots, simd::in_large_pages(2 * count));
        for entry in old.iter().filter(|entry| entry.size > 0) {
            let mut at = entry.hash as usize;
            while self.slots[at & (2 * count - 1)].size > 0 {
                at += 1;
            }
            self.slots[at & (2 * count - 1)] = *entry;
        }
        true
    }

    /// Takes the counts out, in the order of their keys. Nothing is counted any more.
    pub(super) fn take_sorted(&mut self) -> Sorted {
        Sorted::new(std::mem::take(&mut self.slots), std::mem::take(&mut self.text))
    }

    /// Gives its counts, in the order of their keys, to `write`, and is empty then.
    pub(super) fn drain<T>(&mut self, write: impl FnOnce(&Sorted) -> T) -> T {
        let count = self.slots.len();
        let sorted = self.take_sorted();
        let written = write(&sorted);
        (self.slots, self.text) = (sorted.entries, sorted.text);
        self.slots.clear();
        self.text.clear();
        // It was full because two tables would have been too much while it grew.
        let is_small = 3 * count * size_of::<Entry>() < self.bytes_max;
        self.slots.resize(if is_small { 2 * count } else { count }, Entry::default());
        self.used = 0;
        written
    }
}

/// Keys in order, with their counts.
pub(super) struct Sorted {
    /// The parts of the keys are big-endian numbers here, which have the order of their bytes.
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

    /// The key at `place` and its count.
    pub(super) fn get(&self, place: usize) -> Option<(Key<'_>, u64)> {
        self.entries.get(place).map(|entry| (entry.key(&self.text), entry.count))
    }

    /// Asks for the key at `place`, if it does not lie in the table itself.
    pub(super) fn prefetch(&self, place: usize) {
        if let Some(entry) = self.entries.get(place).filter(|entry| entry.is_long()) {
            simd::prefetch(&self.text, entry.rest as usize);
        }
    }

    /// The first place whose key is not before `key`.
    pub(super) fn place_of(&self, key: &[u8]) -> usize {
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
        self.size > 17
    }

    /// In a sorted table.
    fn key<'a>(&self, text: &'a [u8]) -> Key<'a> {
        let length = self.size as usize - 1;
        if self.is_long() {
            return Key::Long(&text[self.rest as usize..][..length]);
        }
        let all = u128::from(self.first) << 64 | u128::from(self.rest);
        Key::Short(all.to_be_bytes(), length)
    }
}
