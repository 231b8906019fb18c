//! Maps *names*, which are keys or key prefixes, to the tracking clients that cache them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::{iter, mem};

use oarlock_keyspace::{Bytes, TrackingId};
use oarlock_sync::threads::Thread;

/// The approximate memory overhead of a name, and of each of its tracking clients.
const NAME_BYTES: usize = 192;
const ITEM_BYTES: usize = 16;

/// The largest number of names that an applier or an event loop removes from the table in one go. A
/// larger table is cleared by a background thread, so that those threads do not stall.
pub(super) const REMOVALS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct TrackingTable {
    by_name: BTreeMap<Bytes, BTreeSet<TrackingId>>,
    /// The number of pairs of a name and a tracking client.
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

    pub(super) fn insert(&mut self, name: &Bytes, tracking_id: TrackingId) {
        let tracking_ids = self.by_name.entry(name.clone()).or_default();
        if tracking_ids.is_empty() {
            self.name_bytes += name.len();
        }
        self.items += usize::from(tracking_ids.insert(tracking_id));
    }

    /// Removes the tracking clients of `name` for which `stays` is false.
    pub(super) fn retain(&mut self, name: &[u8], stays: impl FnMut(&TrackingId) -> bool) {
        let Some(tracking_ids) = self.by_name.get_mut(name) else { return };
        self.items -= tracking_ids.len();
        tracking_ids.retain(stays);
        self.items += tracking_ids.len();
        if tracking_ids.is_empty() {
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

    /// The names of each tracking client.
    pub(super) fn into_names_by_tracking_id(self) -> BTreeMap<TrackingId, Vec<Bytes>> {
        let mut by_tracking_id: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, tracking_ids) in self.by_name {
            for tracking_id in tracking_ids {
                by_tracking_id.entry(tracking_id).or_default().push(name.clone());
            }
        }
        by_tracking_id
    }

    /// The next name to evict from a full table. Victims are chosen round-robin, so that the same name is not always
    /// evicted first.
    pub(super) fn next_victim(&mut self) -> Option<Bytes> {
        let earlier = self.by_name.range::<Bytes, _>(..&self.last_victim).next_back();
        self.last_victim = earlier.or(self.by_name.last_key_value())?.0.clone();
        Some(self.last_victim.clone())
    }

    pub(super) fn tracking_ids_of(&self, name: &[u8]) -> impl Iterator<Item = &TrackingId> {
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
