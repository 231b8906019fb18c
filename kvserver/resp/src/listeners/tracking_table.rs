//! Maps *names*, which are keys or key prefixes, to the tracking clients that cache them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::{iter, mem};

use oarlock_keyspace::{Bytes, TrackerId};
use oarlock_sync::threads::Thread;

/// The approximate memory overhead of a name, and of each of its trackers.
const NAME_BYTES: usize = 192;
const ITEM_BYTES: usize = 16;

/// The largest number of names that an applier or an event loop removes from the table in one go. A
/// larger table is cleared by a background thread, so that those threads do not stall.
pub(super) const REMOVALS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct TrackingTable {
    by_name: BTreeMap<Bytes, BTreeSet<TrackerId>>,
    /// The number of pairs of a name and a tracker.
    items: usize,
    name_bytes: usize,
    last_victim: Bytes,
}

impl TrackingTable {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn items(&self) -> usize {
        self.items
    }

    /// About how much memory the table takes.
    pub(super) fn bytes(&self) -> usize {
        self.len() * NAME_BYTES + self.items * ITEM_BYTES + self.name_bytes
    }

    pub(super) fn insert(&mut self, name: &Bytes, tracker: TrackerId) {
        let trackers = self.by_name.entry(name.clone()).or_default();
        if trackers.is_empty() {
            self.name_bytes += name.len();
        }
        self.items += usize::from(trackers.insert(tracker));
    }

    /// Removes the trackers of `name` for which `stays` is false.
    pub(super) fn retain(&mut self, name: &[u8], stays: impl FnMut(&TrackerId) -> bool) {
        let Some(trackers) = self.by_name.get_mut(name) else { return };
        self.items -= trackers.len();
        trackers.retain(stays);
        self.items += trackers.len();
        if trackers.is_empty() {
            self.by_name.remove(name);
            self.name_bytes -= name.len();
        }
    }

    /// Removes all names. A large table is freed on a background thread.
    pub(super) fn clear(&mut self) {
        let table = mem::take(self);
        if table.len() > REMOVALS_MAX {
            // If the thread cannot start, the table is freed here.
            _ = Thread::optional("tracking-free").spawn_detached(move || drop(table));
        }
    }

    /// The names of each tracker.
    pub(super) fn into_names_by_tracker(self) -> BTreeMap<TrackerId, Vec<Bytes>> {
        let mut by_tracker: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, trackers) in self.by_name {
            for tracker in trackers {
                by_tracker.entry(tracker).or_default().push(name.clone());
            }
        }
        by_tracker
    }

    /// The next name to evict from a full table. Victims are chosen round-robin, so that the same name is not always
    /// evicted first.
    pub(super) fn next_victim(&mut self) -> Option<Bytes> {
        let earlier = self.by_name.range::<Bytes, _>(..&self.last_victim).next_back();
        self.last_victim = earlier.or(self.by_name.last_key_value())?.0.clone();
        Some(self.last_victim.clone())
    }

    pub(super) fn trackers_of(&self, name: &[u8]) -> impl Iterator<Item = &TrackerId> {
        self.by_name.get(name).into_iter().flatten()
    }

    /// The names that are prefixes of `key`, the longest first.
    pub(super) fn prefixes_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Bytes> {
        let mut longest = Some(key);
        iter::from_fn(move || {
            loop {
                let (name, _) =
                    self.by_name.range::<[u8], _>((Unbounded, Included(longest?))).next_back()?;
                let common = name.iter().zip(key).take_while(|(left, right)| left == right).count();
                if common == name.len() {
                    longest = common.checked_sub(1).map(|len| &key[..len]);
                    return Some(name);
                }
                longest = Some(&key[..common]);
            }
        })
    }
}
