//! Tracks how recently and how often keys were used, for the LRU and LFU eviction policies. This information differs
//! between replicas, so the result of a log entry must never depend on it.
//!
//! It is kept in a hash table. Each bucket has a few cells, and each cell describes one key. A full bucket drops the
//! key that would be evicted first. Time is measured as the number of uses of all keys. Two threads may overwrite each
//! other's update, which only makes eviction slightly less accurate.
//!
//! ```text
//! cell:  20 bits of the key's position, 6 bits frequency, 38 bits time; 0 if it is free
//! ```

use std::cmp::Reverse;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::policy::Order;
use crate::key::{Key, space_of};

const CELLS_PER_BUCKET: usize = 8;
const KEYS_PER_BUCKET: u64 = 2;

/// The lowest bit of a key's position that is stored in its cell, as a tag.
///
/// The low bits of a position select the bucket. When the table doubles, one more bit is needed for that. The tag
/// contains this bit, so a cell can be moved to its new bucket without the key.
const TAG_FIRST_BIT: u32 = 9;
const BUCKETS_MIN: u64 = 1 << TAG_FIRST_BIT;

/// The maximum number of buckets. Each doubling uses one more bit of a cell's tag to select the bucket. With more
/// buckets, too few bits would be left to tell the keys of one bucket apart.
const BUCKETS_MAX: u64 = 1 << 21;

const TIME_BITS: u32 = 38;
const TAG_SHIFT: u32 = 44;
const FREQUENCY_MAX: u64 = (1 << (TAG_SHIFT - TIME_BITS)) - 1;

/// The frequency is logarithmic: it rises by this much each time the number of uses of a key doubles.
const STEPS_PER_DOUBLING: u64 = 4;

/// Sets how fast the frequency of an idle key decays. The frequency falls by 1 for every
/// `DECAY_USES_PER_BUCKET * buckets.len()` uses of other keys.
const DECAY_USES_PER_BUCKET: u64 = 32;

type Bucket = [AtomicU64; CELLS_PER_BUCKET];

/// The table is empty unless the policy needs it.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    buckets: Vec<Bucket>,
    counts: bool,
    uses: AtomicU64,
}

/// What the table knows of a key. The lesser of two keys is evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Use {
    /// 0 unless the policy is LFU.
    pub(crate) frequency: u64,
    idle_uses: Reverse<u64>,
}

impl Use {
    const UNKNOWN: Self = Self { frequency: 0, idle_uses: Reverse(u64::MAX) };
}

impl Usage {
    /// Grows the table to hold `key_count` keys, within about `bytes_max` of memory. Frees the table instead if the
    /// eviction `order` is neither LRU nor LFU.
    pub(super) fn fit(&mut self, order: Option<Order>, key_count: u64, bytes_max: u64) {
        self.counts = order == Some(Order::LeastFrequent);
        if !self.counts && order != Some(Order::LeastRecent) {
            self.buckets = Vec::new();
            return;
        }

        let wanted = (key_count / KEYS_PER_BUCKET).min(bytes_max / size_of::<Bucket>() as u64);
        let wanted = wanted.clamp(BUCKETS_MIN, BUCKETS_MAX).next_power_of_two() as usize;
        let old_len = self.buckets.len();
        if wanted <= old_len {
            return;
        }
        self.buckets.resize_with(wanted, Bucket::default);
        for (number, bucket) in (0..).zip(&self.buckets[..old_len]) {
            for (nth, cell) in bucket.iter().enumerate() {
                let content = cell.load(Relaxed);
                cell.store(0, Relaxed);
                let hash = (content >> TAG_SHIFT << TAG_FIRST_BIT) | number;
                self.bucket_of(hash)[nth].store(content, Relaxed);
            }
        }
    }

    /// Records a use of `key`.
    #[inline]
    pub(crate) fn note(&self, key: &Key) {
        if !self.buckets.is_empty() {
            self.note_at(hash_of(key.position()));
        }
    }

    fn note_at(&self, hash: u64) {
        let now = self.uses.fetch_add(1, Relaxed) + 1;
        let own_cell = self.cell_of(hash);
        let mut frequency = own_cell.map_or(0, |cell| self.read(cell).frequency);
        let chance = (now ^ hash).wrapping_mul(GOLDEN_RATIO);
        if self.counts && u64::from(chance.leading_zeros()) >= frequency / STEPS_PER_DOUBLING {
            frequency = FREQUENCY_MAX.min(frequency + 1);
        }

        let least_valued = || self.bucket_of(hash).iter().min_by_key(|cell| self.read(cell));
        if let Some(cell) = own_cell.or_else(least_valued) {
            cell.store(tag_of(hash) | (frequency << TIME_BITS) | (now % (1 << TIME_BITS)), Relaxed);
        }
    }

    /// Copies the use frequency of the key `old` to the key `new`, for a rename. The write to `new` must already have
    /// been recorded with `note`.
    pub(crate) fn transfer_frequency(&self, old: &Key, new: &Key) {
        let hash = hash_of(new.position());
        if let Some(cell) = self.cell_of(hash) {
            let frequency = self.of(old.position()).frequency.max(1) * u64::from(self.counts);
            let time = cell.load(Relaxed) % (1 << TIME_BITS);
            cell.store(tag_of(hash) | (frequency << TIME_BITS) | time, Relaxed);
        }
    }

    /// What the table knows of the key at `position`.
    pub(crate) fn of(&self, position: u64) -> Use {
        self.cell_of(hash_of(position)).map_or(Use::UNKNOWN, |cell| self.read(cell))
    }

    fn read(&self, cell: &AtomicU64) -> Use {
        let content = cell.load(Relaxed);
        if content == 0 {
            return Use::UNKNOWN;
        }
        let idle_uses = self.uses.load(Relaxed).wrapping_sub(content) % (1 << TIME_BITS);
        let decay = idle_uses >> (self.buckets.len() as u64 * DECAY_USES_PER_BUCKET).ilog2();
        let frequency = if self.counts { (content >> TIME_BITS) & FREQUENCY_MAX } else { 0 };
        Use { frequency: frequency.saturating_sub(decay), idle_uses: Reverse(idle_uses) }
    }

    fn cell_of(&self, hash: u64) -> Option<&AtomicU64> {
        self.bucket_of(hash)
            .iter()
            .find(|cell| cell.load(Relaxed) >> TAG_SHIFT << TAG_SHIFT == tag_of(hash))
    }

    fn bucket_of(&self, hash: u64) -> &[AtomicU64] {
        let number = hash as usize & self.buckets.len().wrapping_sub(1);
        self.buckets.get(number).map_or(&[], |bucket| bucket)
    }
}

/// A product with this number has evenly spread high bits.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// The same name in two databases must not share a cell.
fn hash_of(position: u64) -> u64 {
    position ^ u64::from(space_of(position))
}

fn tag_of(hash: u64) -> u64 {
    hash >> TAG_FIRST_BIT << TAG_SHIFT
}
