//! Client-side caching: which tracking clients of this process cache which keys, and which of them a
//! change must invalidate.
//!
//! No change is missed, because a key enters the table of tracked keys before its read is sent. A
//! write that the read does not see is committed later, so it either finds the key in the table, or
//! the key has been invalidated already. A connection holds back its invalidations while it has a
//! request in flight, so that the client gets them after the value.
//!
//! The changed keys come from the groups' change feeds (`kvserver/keyspace/src/activity/changes.rs`). Only
//! the store knows which keys a script reads. The names of those keys arrive in the feed with the
//! script's log entry, and therefore before any later write to them in that group.
//!
//! A *fence* keeps invalidations in order with replies, by making a client wait until its node has
//! processed the change feed up to the latest commit. There is a fence before a tracked read,
//! before a tracking client's `PING`, `INFO` or `CLIENT TRACKING`, and between any client's write of a
//! cached key and its reply (`resp/processor/fences.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use oarlock_keyspace::{Bytes, Change, TrackingId};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::invalidations::{Invalidation, Invalidations};
use super::tracking_table::{REMOVALS_MAX, TrackingTable};
use crate::mistake::NodeMistake;

/// The tracking state for the client-side caches of one process's clients.
#[derive(Default)]
pub struct Caches {
    /// Wakers are called under this lock.
    state: Mutex<State>,
    /// The number of [`Demand`]s.
    demands: AtomicUsize,
}

#[derive(Default)]
struct State {
    members: BTreeMap<TrackingId, Member>,
    /// The tracked keys, each with the clients that cache it. The entries of a client that has
    /// stopped tracking are removed lazily, when their keys change or are evicted from the table.
    keys: TrackingTable,
    prefixes: TrackingTable,
    limits: TableLimits,
}

/// The size limits of the tracking table. Above them, keys are evicted from it and invalidated, although they have not
/// changed.
#[derive(Clone, Copy, Default)]
pub(crate) struct TableLimits {
    /// 0 for no limit.
    pub(crate) keys: usize,
    pub(crate) bytes: usize,
}

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, not a state")]
struct Member {
    invalidations: Arc<Invalidations>,
    waker: Waker,
    skips_own_writes: bool,
    /// Whether the client tracks key prefixes (`BCAST` mode), so that this node does not know which keys it caches.
    has_prefixes: bool,
    /// Whether the client has sent a script whose read keys may not have arrived from the change feed yet.
    awaits_reads: bool,
    /// Whether the client has ever sent a script while tracking was on. During a slot migration,
    /// the names of the keys that the script has read may arrive after `awaits_reads` was cleared.
    tracks_scripts: bool,
}

/// The numbers for `INFO`.
#[derive(Default)]
pub(crate) struct CacheCounts {
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    pub(crate) items: usize,
    pub(crate) prefixes: usize,
    pub(crate) bytes: usize,
}

impl Caches {
    /// Whether any client needs invalidations, so that the appliers must record the changed keys.
    pub fn are_in_use(&self) -> bool {
        self.demands.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn demand(self: &Arc<Self>) -> Demand {
        self.demands.fetch_add(1, Ordering::SeqCst);
        Demand(Arc::clone(self))
    }

    /// Registers a tracking client that has no cached keys yet. `waker` must not block.
    pub(crate) fn join(
        self: &Arc<Self>,
        id: TrackingId,
        waker: Waker,
        limits: TableLimits,
    ) -> Cache {
        let invalidations = Arc::default();
        let member = Member {
            invalidations: Arc::clone(&invalidations),
            waker,
            skips_own_writes: false,
            has_prefixes: false,
            awaits_reads: false,
            tracks_scripts: false,
        };
        let mut state = self.state.lock();
        state.limits = limits;
        state.members.insert(id, member);
        Cache { id, invalidations, prefixes: BTreeSet::new(), demand: self.demand() }
    }

    /// Sends the invalidations for the changes of one entry.
    pub fn on_changes(&self, changes: &[Change]) {
        if changes.is_empty() || !self.are_in_use() {
            return;
        }
        let mut state = self.state.lock();
        for change in changes {
            state.on_change(change);
        }
        state.broadcast(changes);
        state.make_room();
    }

    /// Invalidates all cached keys, because this node may miss changes.
    pub fn invalidate_all(&self) {
        if self.are_in_use() {
            self.state.lock().invalidate_all();
        }
    }

    /// Whether a write to any of the `keys` would send an invalidation to some client. `writer` is the writing client's
    /// tracking id, if it has one.
    pub(crate) fn would_invalidate<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a [u8]>,
        writer: Option<TrackingId>,
    ) -> bool {
        let State { members, keys: tracked, prefixes, .. } = &*self.state.lock();
        let is_told = |id: &TrackingId| {
            members.get(id).is_some_and(|member| !member.skips_own_writes || writer != Some(*id))
        };
        keys.any(|key| {
            let by_prefix =
                prefixes.prefixes_of(key).flat_map(|prefix| prefixes.tracking_ids_of(prefix));
            tracked.tracking_ids_of(key).chain(by_prefix).any(is_told)
        })
    }

    pub(crate) fn limit_keys(&self, keys_max: usize) {
        let mut state = self.state.lock();
        state.limits.keys = keys_max;
        state.make_room();
    }

    pub(crate) fn counts(&self) -> CacheCounts {
        let State { members, keys, prefixes, .. } = &*self.state.lock();
        CacheCounts {
            clients: members.len(),
            keys: keys.len(),
            items: keys.items(),
            prefixes: prefixes.len(),
            bytes: keys.bytes() + prefixes.bytes(),
        }
    }
}

impl State {
    fn on_change(&mut self, change: &Change) {
        match change {
            Change::Written(key, writer) => self.invalidate(key, *writer),
            Change::Read(key, reader) => {
                if self.members.get(reader).is_some_and(|member| member.tracks_scripts) {
                    self.keys.insert(key, *reader);
                }
            }
            // After a slot migration, a write to a key may arrive from the new group's change feed
            // before the old group's feed reports that a script has read the key. The key is not
            // tracked yet at that point, so its invalidation would be missed. Clients with a script
            // in flight therefore drop their whole cache.
            Change::SlotsMoved => {
                for member in self.members.values().filter(|member| member.awaits_reads) {
                    member.tell(Invalidation::All);
                }
            }
            _ => {
                self.members.values().for_each(|member| member.tell(Invalidation::All));
                self.keys.clear();
            }
        }
    }

    /// Invalidates every tracked key, by name wherever possible.
    ///
    /// `Invalidation::All` has no key names. Redis sends that form only for a flush, and some
    /// client libraries ignore it. So clients always get the names from the tracking table, and get
    /// `All` in addition in two cases: the client may cache keys that are not in the table, or the
    /// table is so large that a background thread must list the names.
    fn invalidate_all(&mut self) {
        if NodeMistake::InvalidatesWithoutNames.is_made() {
            return self.on_change(&Change::Everything);
        }
        let table = mem::take(&mut self.keys);
        let is_large = table.len() > REMOVALS_MAX;
        let members = if table.len() == 0 { BTreeMap::new() } else { self.members.clone() };
        let name_keys = move || {
            for (id, keys) in table.into_names_by_tracking_id() {
                if let Some(member) = members.get(&id) {
                    member.tell(Invalidation::Keys(keys.into()));
                }
            }
        };
        if is_large {
            _ = Thread::optional("tracking-free").spawn_detached(name_keys);
        } else {
            name_keys();
        }

        for member in self.members.values() {
            if is_large || member.has_prefixes || member.awaits_reads {
                member.tell(Invalidation::All);
            }
        }
    }

    /// Invalidates `key` for its tracking clients. A `writer` that skips its own writes (`NOLOOP`) gets no invalidation and
    /// stays in the table, since it may cache the value that it wrote.
    fn invalidate(&mut self, key: &Bytes, writer: Option<TrackingId>) {
        let mut shared = None;
        self.keys.retain(key, |id| {
            let Some(member) = self.members.get(id) else { return false };
            let is_skipped = member.skips_own_writes && writer == Some(*id);
            if !is_skipped {
                member.tell(
                    shared.get_or_insert_with(|| Invalidation::Keys([key.clone()].into())).clone(),
                );
            }
            is_skipped
        });
    }

    /// Sends the invalidations for `BCAST` mode: one for each tracked prefix that matches a written key.
    fn broadcast(&self, changes: &[Change]) {
        // Each key maps to its writer, or to `None` if several clients wrote it.
        let mut by_prefix: BTreeMap<&Bytes, BTreeMap<&Bytes, Option<TrackingId>>> = BTreeMap::new();
        for change in changes {
            let Change::Written(key, writer) = change else { continue };
            for prefix in self.prefixes.prefixes_of(key) {
                let only_writer =
                    by_prefix.entry(prefix).or_default().entry(key).or_insert(*writer);
                only_writer.take_if(|it| Some(*it) != *writer);
            }
        }

        for (prefix, written) in by_prefix {
            let all: Arc<[Bytes]> = written.keys().copied().cloned().collect();
            let writers: BTreeSet<_> = written.values().flatten().collect();
            for id in self.prefixes.tracking_ids_of(prefix) {
                let member = &self.members[id];
                let keys = if member.skips_own_writes && writers.contains(id) {
                    let written_by_others =
                        written.iter().filter(|(_, writer)| **writer != Some(*id));
                    written_by_others.map(|(&key, _)| key.clone()).collect()
                } else {
                    Arc::clone(&all)
                };
                if !keys.is_empty() {
                    member.tell(Invalidation::Keys(keys));
                }
            }
        }
    }

    fn make_room(&mut self) {
        let TableLimits { keys, bytes } = self.limits;
        if keys > 0 && self.keys.len().saturating_sub(keys) > REMOVALS_MAX {
            return self.invalidate_all();
        }
        while ((keys > 0 && self.keys.len() > keys) || self.keys.bytes() > bytes)
            && let Some(key) = self.keys.next_victim()
        {
            self.invalidate(&key, None);
        }
    }
}

impl Member {
    fn tell(&self, invalidation: Invalidation) {
        if self.invalidations.push(invalidation) {
            self.waker.wake_by_ref();
        }
    }
}

/// A guard that tells the node that some client needs invalidations. While any such guard exists,
/// the node collects the keys that each entry changes.
pub(crate) struct Demand(Arc<Caches>);

impl Drop for Demand {
    fn drop(&mut self) {
        self.0.demands.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The tracking registration of one client. Dropping it stops the client's invalidations.
pub(crate) struct Cache {
    pub(crate) id: TrackingId,
    pub(crate) invalidations: Arc<Invalidations>,
    prefixes: BTreeSet<Bytes>,
    demand: Demand,
}

impl Cache {
    /// Starts tracking `keys`. It must be called before the read is sent, so that no later write is missed.
    pub(crate) fn add_keys(&self, keys: &[Bytes]) {
        let mut state = self.demand.0.state.lock();
        for key in keys {
            state.keys.insert(key, self.id);
        }
        state.make_room();
    }

    pub(crate) fn add_prefix(&mut self, prefix: Bytes) {
        self.demand.0.state.lock().prefixes.insert(&prefix, self.id);
        self.prefixes.insert(prefix);
        self.update(|member| member.has_prefixes = true);
    }

    pub(crate) fn prefixes(&self) -> &BTreeSet<Bytes> {
        &self.prefixes
    }

    pub(crate) fn set_skips_own_writes(&self, skips: bool) {
        self.update(|member| member.skips_own_writes = skips);
    }

    /// Records whether the client has a tracked script in flight.
    pub(crate) fn set_awaits_reads(&self, awaits: bool) {
        self.update(|member| {
            member.awaits_reads = awaits;
            member.tracks_scripts |= awaits;
        });
    }

    fn update(&self, change: impl FnOnce(&mut Member)) {
        change(self.demand.0.state.lock().members.get_mut(&self.id).expect("a cache is a member"));
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        let mut state = self.demand.0.state.lock();
        state.members.remove(&self.id);
        for prefix in &self.prefixes {
            state.prefixes.retain(prefix, |id| *id != self.id);
        }
        if state.members.is_empty() {
            state.keys.clear();
        }
    }
}
