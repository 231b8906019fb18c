//! Hashing for the model checker, which identifies a peer's state by its hash.
//!
//! A field that is missing from the hash would make the checker treat different states as one, and
//! silently skip some of them. So every type either derives `Hash`, or is destructured without `..`.
//! A new field is then included automatically, or is a compile error.
//!
//! This file has the types of `oarlock-storage`, which do not implement `Hash`.

use std::hash::{Hash, Hasher};

use oarlock_storage::{Batch, Entry, HardState, Snapshot, SnapshotMeta};
use siphasher::sip128::SipHasher13;

use crate::message::AppendEntriesArgs;

/// A 128-bit hash of `value`.
pub(crate) fn fingerprint(value: &impl Hash) -> u128 {
    let mut bytes = Bytes(Vec::with_capacity(2048));
    value.hash(&mut bytes);
    SipHasher13::new().hash(&bytes.0).as_u128()
}

/// Collects the input first, because one long write is hashed much faster than many short ones.
struct Bytes(Vec<u8>);

impl Hasher for Bytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        SipHasher13::new().hash(&self.0).h1
    }
}

/// Implements `Hash` for a type of another crate.
pub(crate) struct Hashed<'a, T>(pub(crate) &'a T);

/// Hashes a sequence of entries, including its length.
pub(crate) fn hash_entries<'a>(
    entries: impl ExactSizeIterator<Item = &'a Entry>,
    state: &mut impl Hasher,
) {
    entries.len().hash(state);
    entries.for_each(|entry| Hashed(entry).hash(state));
}

impl Hash for Hashed<'_, Entry> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Entry { id, tag, data } = self.0;
        (id, tag, &**data).hash(state);
    }
}

impl Hash for Hashed<'_, HardState> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let HardState { current_term, voted_for } = self.0;
        (current_term, voted_for).hash(state);
    }
}

impl Hash for Hashed<'_, Batch> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Batch { hard_state, truncate_from, entries } = self.0;
        (hard_state.as_ref().map(Hashed), truncate_from).hash(state);
        hash_entries(entries.iter(), state);
    }
}

impl Hash for Hashed<'_, SnapshotMeta> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let SnapshotMeta { last_included, configuration } = self.0;
        (last_included, configuration).hash(state);
    }
}

impl Hash for Hashed<'_, Snapshot> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (Hashed(&self.0.meta), self.0.bytes()).hash(state);
    }
}

impl Hash for AppendEntriesArgs {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { term, leader_id, prev_log, leader_commit, entries } = self;
        (term, leader_id, prev_log, leader_commit).hash(state);
        hash_entries(entries.iter(), state);
    }
}
