//! Dirty keys: a set of keys, ordered by the time of their last change.
//!
//! While slots migrate, their old group sends its records to the new group in batches (*pages*), and keeps accepting
//! writes. It uses this set to find the records that have changed since the last page. The session table uses the same
//! type to track the client sessions that have changed.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

/// Holds each key once, with the *stamp* of its last change. Stamps are sequence numbers that
/// count from 1.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "(u64, BTreeMap<u64, K>)")]
pub(crate) struct DirtyKeys<K: Ord + Clone> {
    last_stamp: u64,
    by_stamp: BTreeMap<u64, K>,
    /// The inverse of `by_stamp`. It is not stored in snapshots, but rebuilt when one is read.
    #[serde(skip_serializing)]
    stamps: BTreeMap<K, u64>,
}

impl<K: Ord + Clone> Default for DirtyKeys<K> {
    fn default() -> Self {
        (0, BTreeMap::new()).into()
    }
}

impl<K: Ord + Clone> From<(u64, BTreeMap<u64, K>)> for DirtyKeys<K> {
    fn from((last_stamp, by_stamp): (u64, BTreeMap<u64, K>)) -> Self {
        let stamps = by_stamp.iter().map(|(stamp, key)| (key.clone(), *stamp)).collect();
        Self { last_stamp, by_stamp, stamps }
    }
}

impl<K: Ord + Clone> DirtyKeys<K> {
    /// Records a change of `key`, which makes it the newest dirty key.
    pub(crate) fn mark(&mut self, key: &K) {
        self.last_stamp += 1;
        if let Some(old_stamp) = self.stamps.insert(key.clone(), self.last_stamp) {
            self.by_stamp.remove(&old_stamp);
        }
        self.by_stamp.insert(self.last_stamp, key.clone());
    }

    /// The stamp of the last change of `key`, if it is dirty.
    pub(crate) fn stamp_of(&self, key: &K) -> Option<u64> {
        self.stamps.get(key).copied()
    }

    /// The same set, with keys of another type.
    pub(crate) fn map<T: Ord + Clone>(&self, convert: impl Fn(&K) -> T) -> DirtyKeys<T> {
        let by_stamp = self.by_stamp.iter().map(|(stamp, key)| (*stamp, convert(key))).collect();
        (self.last_stamp, by_stamp).into()
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(stamp) = self.stamps.remove(key) {
            self.by_stamp.remove(&stamp);
        }
    }

    /// The keys that changed after `stamp`, with their stamps, oldest first.
    pub(crate) fn since(&self, stamp: u64) -> impl Iterator<Item = (u64, &K)> {
        self.by_stamp.range((Excluded(stamp), Unbounded)).map(|(stamp, key)| (*stamp, key))
    }
}
