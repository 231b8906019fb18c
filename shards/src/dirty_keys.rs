//! The order in which keys, or sessions, changed last. A move reads in it what has changed since its last page.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

/// Holds each key once, under the *stamp* of its last change. Stamps count from 1.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(from = "(u64, BTreeMap<u64, K>)")]
pub(crate) struct DirtyKeys<K: Ord + Clone> {
    last_stamp: u64,
    keys: BTreeMap<u64, K>,
    #[serde(skip_serializing)]
    stamps: BTreeMap<K, u64>,
}

impl<K: Ord + Clone> From<(u64, BTreeMap<u64, K>)> for DirtyKeys<K> {
    fn from((last_stamp, keys): (u64, BTreeMap<u64, K>)) -> Self {
        let stamps = keys.iter().map(|(stamp, key)| (key.clone(), *stamp)).collect();
        Self { last_stamp, keys, stamps }
    }
}

impl<K: Ord + Clone> DirtyKeys<K> {
    /// Notes that `key` changes now.
    pub(crate) fn note(&mut self, key: &K) {
        self.last_stamp += 1;
        if let Some(before) = self.stamps.insert(key.clone(), self.last_stamp) {
            self.keys.remove(&before);
        }
        self.keys.insert(self.last_stamp, key.clone());
    }

    pub(crate) fn contains<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.stamps.contains_key(key)
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(stamp) = self.stamps.remove(key) {
            self.keys.remove(&stamp);
        }
    }

    /// The keys that changed after `stamp`, with their stamps, oldest first.
    pub(crate) fn since(&self, stamp: u64) -> impl Iterator<Item = (u64, &K)> {
        self.keys.range((Excluded(stamp), Unbounded)).map(|(stamp, key)| (*stamp, key))
    }
}
