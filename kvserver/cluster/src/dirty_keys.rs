//! Dirty keys: a set of keys, ordered by the time of their last change.
//!
//! While slots migrate, their old group sends its records to the new group in batches (*pages*), and keeps accepting
//! writes. It uses this set to find the records that have changed since the last page. The session table uses the same
//! type to track the client sessions that have changed.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

/// Holds each key once, with the *version* of its last change. Versions are sequence numbers that
/// count from 1.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "(u64, BTreeMap<u64, K>)")]
pub(crate) struct DirtyKeys<K: Ord + Clone> {
    last_version: u64,
    by_version: BTreeMap<u64, K>,
    /// The inverse of `by_version`. It is not stored in snapshots, but rebuilt when one is read.
    #[serde(skip_serializing)]
    versions: BTreeMap<K, u64>,
}

impl<K: Ord + Clone> Default for DirtyKeys<K> {
    fn default() -> Self {
        (0, BTreeMap::new()).into()
    }
}

impl<K: Ord + Clone> From<(u64, BTreeMap<u64, K>)> for DirtyKeys<K> {
    fn from((last_version, by_version): (u64, BTreeMap<u64, K>)) -> Self {
        let versions = by_version.iter().map(|(version, key)| (key.clone(), *version)).collect();
        Self { last_version, by_version, versions }
    }
}

impl<K: Ord + Clone> DirtyKeys<K> {
    /// Records a change of `key`, which makes it the newest dirty key.
    pub(crate) fn mark(&mut self, key: &K) {
        self.last_version += 1;
        if let Some(old_version) = self.versions.insert(key.clone(), self.last_version) {
            self.by_version.remove(&old_version);
        }
        self.by_version.insert(self.last_version, key.clone());
    }

    /// The version of the last change of `key`, if it is dirty.
    pub(crate) fn version_of(&self, key: &K) -> Option<u64> {
        self.versions.get(key).copied()
    }

    /// The same set, with keys of another type.
    pub(crate) fn map<T: Ord + Clone>(&self, convert: impl Fn(&K) -> T) -> DirtyKeys<T> {
        let by_version =
            self.by_version.iter().map(|(version, key)| (*version, convert(key))).collect();
        (self.last_version, by_version).into()
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(version) = self.versions.remove(key) {
            self.by_version.remove(&version);
        }
    }

    /// The keys that changed after `version`, with their versions, oldest first.
    pub(crate) fn since(&self, version: u64) -> impl Iterator<Item = (u64, &K)> {
        self.by_version.range((Excluded(version), Unbounded)).map(|(version, key)| (*version, key))
    }
}
