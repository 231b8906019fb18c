//! The log entry that lists the keys that the leader has chosen to evict, and its effect on every replica.

use serde::{Deserialize, Serialize};

use super::policy::Policy;
use crate::events::EventClass;
use crate::key::{DATABASES, DEADLINES, FULL_SINCE, Key, Value};
use crate::keyspace::Keyspace;

/// Eviction aims at a size slightly below the limit, so that not every write needs an eviction entry. The margin is the
/// limit divided by this number, but at most `MARGIN_BYTES_MAX`.
const MARGIN_DIVISOR: u64 = 256;
const MARGIN_BYTES_MAX: u64 = 256 << 10;

/// A key that was written after the leader chose it is normally not evicted. It is evicted anyway if the data exceeds
/// the limit by more than `limit / TOLERANCE_DIVISOR`.
const TOLERANCE_DIVISOR: u64 = 8;

/// An eviction entry also frees the chunks (stored tree nodes) of deleted collections. It may free this many, plus one
/// for every `BYTES_PER_CHUNK` bytes that it aims to free, up to `CHUNKS_MAX`.
const CHUNKS_MIN: usize = 1024;
const BYTES_PER_CHUNK: u64 = 256;
const CHUNKS_MAX: usize = 16 << 10;

/// Limits the table that tracks key usage for LRU and LFU. It may take about the memory of the cluster's smallest
/// member, divided by this number.
const USAGE_MEMORY_DIVISOR: u64 = 64;

/// The content of an eviction entry in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The keys that may be evicted, in eviction order. Each comes with the index of the entry that last changed it,
    /// which reveals whether it was written after the choice.
    pub(super) victims: Vec<(Key, u64)>,
    /// How much the leader wants to free.
    pub(super) bytes: u64,
    /// Whether the victims are all the keys that the policy allows to be evicted.
    pub(super) is_exhaustive: bool,
    /// Whether the data grows faster than eviction can free it.
    pub(super) is_outrun: bool,
}

impl Choice {
    /// Builds a choice without a [`Chooser`](super::Chooser). Tests use it to check the effect of an eviction entry
    /// independently of how the leader chooses.
    pub fn new(victims: Vec<(Key, u64)>, bytes: u64, is_exhaustive: bool, is_outrun: bool) -> Self {
        Self { victims, bytes, is_exhaustive, is_outrun }
    }
}

impl Keyspace {
    /// Whether the data exceeds `maxmemory`, and the policy has keys to evict. The tree must be keeping its size totals
    /// up to date (`LsmTree::set_counting`).
    pub fn needs_eviction(&self) -> bool {
        self.share_of_maxmemory().is_some_and(|limit| self.data_bytes() > limit)
            && self.evictable_count() > 0
    }

    /// The size of the data and its limit, if the data [needs eviction](Self::needs_eviction).
    pub fn size_above_limit(&self) -> Option<(u64, u64)> {
        let limit = self.share_of_maxmemory().filter(|_| self.needs_eviction())?;
        Some((self.data_bytes(), limit))
    }

    /// Adapts the key usage table to the eviction policy and the number of keys.
    pub fn fit_usage(&mut self) {
        let order = self.settings.eviction_policy().map(|policy| policy.order);
        let key_count = order.map_or(0, |_| self.tree.counted().sum(0..DATABASES).records);
        let memory_bytes = Some(self.settings.member_memory()).filter(|bytes| *bytes > 0);
        self.usage.fit(order, key_count, memory_bytes.unwrap_or(u64::MAX) / USAGE_MEMORY_DIVISOR);
    }

    /// Applies an eviction entry: deletes keys of `choice` until the data is slightly below its limit (`target_of`).
    /// Skips keys that the policy no longer allows to be evicted. Returns the number of deleted keys.
    pub fn evict(&mut self, choice: &Choice) -> u64 {
        let Some((policy, limit)) = self.settings.eviction_policy().zip(self.share_of_maxmemory())
        else {
            return 0;
        };
        self.tree.set_counting(true);
        let mut chunks_left =
            CHUNKS_MAX.min(CHUNKS_MIN + (choice.bytes / BYTES_PER_CHUNK) as usize);
        chunks_left = chunks_left.saturating_sub(self.collect_garbage(chunks_left));

        let tolerated = limit.saturating_add(limit / TOLERANCE_DIVISOR);
        let mut evicted = 0;
        for (bytes_max, takes_rewritten) in [(target_of(limit), false), (tolerated, true)] {
            for (key, changed) in &choice.victims {
                // The chunks of deleted collections count as data until they are freed. Stop while any remain, so that
                // no live key is evicted to make up for them.
                if self.data_bytes() <= bytes_max || self.has_garbage() {
                    break;
                }
                let value = self.get(key).filter(|value| self.may_evict(policy, key.slot(), value));
                if value.is_some_and(|value| takes_rewritten || value.changed == *changed) {
                    self.write(key.clone(), None);
                    self.notify(EventClass::Evicted, "evicted", key.space(), key.bytes());
                    chunks_left = chunks_left.saturating_sub(self.collect_garbage(chunks_left));
                    evicted += 1;
                }
            }
        }

        // Mark the store as full if eviction cannot keep it within the limit. Under a `volatile-*` policy, a steady
        // supply of evictable keys would otherwise let the keys without an expiry grow without bound.
        let is_full = policy.is_volatile && choice.is_exhaustive && self.data_bytes() > limit;
        let is_overrun = choice.is_outrun && self.data_bytes() > ceiling_of(limit);
        if (is_overrun || (is_full && !self.has_garbage())) && self.number_in(FULL_SINCE).is_none()
        {
            self.set_number_in(FULL_SINCE, Some(self.state_bytes()));
        }
        evicted
    }

    /// Whether eviction will bring the data below its `limit`, so that no write need be refused.
    pub(crate) fn will_make_room(&self, limit: u64) -> bool {
        let is_exhausted = |policy: Policy| {
            (policy.is_volatile || self.data_bytes() > ceiling_of(limit))
                && self.number_in(FULL_SINCE).is_some()
        };
        self.evictable_count() > 0 && !self.settings.eviction_policy().is_some_and(is_exhausted)
    }

    pub(super) fn may_evict(&self, policy: Policy, slot: u16, value: &Value<&[u8]>) -> bool {
        (value.deadline.is_some() || !policy.is_volatile) && !self.is_foreign(slot)
    }

    pub(super) fn evictable_count(&self) -> u64 {
        let Some(policy) = self.settings.eviction_policy() else { return 0 };
        let first_space = if policy.is_volatile { DEADLINES } else { 0 };
        self.tree.counted().sum(first_space..first_space + DATABASES).records
    }

    pub(super) fn data_bytes(&self) -> u64 {
        self.tree.counted().data_bytes()
    }
}

/// The size to which eviction brings data that has exceeded `limit`.
pub(super) fn target_of(limit: u64) -> u64 {
    limit - MARGIN_BYTES_MAX.min(limit / MARGIN_DIVISOR)
}

/// The data size above which writes are refused if they add data faster than eviction frees it. The front end slows
/// down Redis clients before the data reaches this size.
fn ceiling_of(limit: u64) -> u64 {
    /// The entries that are in flight may hold this much.
    const SLACK_BYTES: u64 = 64 << 20;

    limit.saturating_mul(2).saturating_add(SLACK_BYTES)
}
