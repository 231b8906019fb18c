//! The logs of all peers and the committed entries: invariants 2 to 5.
//!
//! Logs are compared by hash chains. The hash of an entry covers the whole log up to that entry, so
//! two logs agree up to an entry if their hashes there are equal.

use std::collections::{BTreeMap, VecDeque};

use oarlock_raft::simulation::{Peer, configuration_of};
use oarlock_raft::{Configuration, EntryId, Index, PeerId, Term};

use super::configurations::ConfigurationTracker;
use crate::cluster::state::store::Store;
use crate::engine::fingerprint::{add_bytes, add_number};
use crate::engine::invariant::{Checks, Invariant};

/// An entry, with the hash of the log up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HashedEntry {
    id: EntryId,
    hash: u64,
}

/// A copy of one peer's log as it was after the peer's last step, without the payloads.
#[derive(Debug, Default)]
pub(crate) struct LogMirror {
    /// The last entry that the peer's snapshot covers.
    base: EntryId,
    /// The entry that precedes the first one in `entries`. It normally equals `base`, the last entry of the snapshot.
    /// During a step it can be older, because one step can both commit entries and compact them, and the checks still
    /// need those entries.
    before_first: EntryId,
    entries: VecDeque<HashedEntry>,
    last: EntryId,
}

impl LogMirror {
    fn at(&self, index: Index) -> Option<HashedEntry> {
        let position = index.checked_sub(self.before_first.index + 1)?;
        self.entries.get(position as usize).copied()
    }

    fn id_at(&self, index: Index) -> Option<EntryId> {
        self.at(index).map(|entry| entry.id)
    }

    /// Updates the copy for a new snapshot. If the log does not contain the snapshot's last entry,
    /// the snapshot replaces the whole log.
    fn set_base(&mut self, base: EntryId) {
        if base != self.base && self.id_at(base.index) != Some(base) {
            self.entries.clear();
            self.before_first = base;
        }
        self.base = base;
    }

    /// Drops the entries that the snapshot covers.
    fn compact(&mut self) {
        self.entries.drain(..(self.base.index - self.before_first.index) as usize);
        self.before_first = self.base;
    }

    /// The last index at which this copy agrees with the log of `peer`.
    fn last_common_index(&self, peer: &Peer<Store>) -> Index {
        let mirrored = self.entries.back().map_or(self.base.index, |entry| entry.id.index);
        let mut index = mirrored.min(peer.last().index);
        while index > self.base.index && self.id_at(index) != peer.id_at(index) {
            index -= 1;
        }
        index
    }

    /// How many terms the log spans, counting one for the snapshot.
    pub(crate) fn term_count(&self) -> usize {
        let mut terms: Vec<Term> = self.entries.iter().map(|entry| entry.id.term).collect();
        terms.dedup();
        terms.len() + 1
    }
}

/// A summary of a log up to one entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct LogPrefix {
    hash: u64,
    /// The entry of the latest configuration.
    configuration: EntryId,
}

#[derive(Debug)]
pub(crate) struct LogTracker {
    /// The log up to each entry that any peer has held.
    prefixes: BTreeMap<(Index, Term), LogPrefix>,
    /// The committed entries, from index 1 on.
    committed: Vec<HashedEntry>,
    pub(crate) configurations: ConfigurationTracker,
}

impl LogTracker {
    pub(crate) fn new(initial: Configuration) -> Self {
        Self {
            prefixes: BTreeMap::new(),
            committed: Vec::new(),
            configurations: ConfigurationTracker::new(initial),
        }
    }

    fn prefix_through(&self, id: EntryId) -> Option<LogPrefix> {
        if id.index == 0 {
            return Some(LogPrefix::default());
        }
        self.prefixes.get(&(id.index, id.term)).copied()
    }

    /// The highest commit index that any peer has had.
    pub(crate) fn commit_index(&self) -> Index {
        self.committed.len() as Index
    }

    pub(crate) fn committed_at(&self, index: Index) -> Option<EntryId> {
        let position = index.checked_sub(1)?;
        self.committed.get(position as usize).map(|entry| entry.id)
    }

    /// Checks how a step has changed the log of `peer`, and updates its `mirror`. `was_leader` says
    /// whether the peer already led its current term before the step.
    pub(crate) fn check_log(
        &mut self,
        peer: &Peer<Store>,
        mirror: &mut LogMirror,
        was_leader: bool,
        checks: &mut Checks,
    ) {
        let last = peer.last();
        if peer.base() == mirror.base && last == mirror.last {
            return;
        }
        mirror.set_base(peer.base());

        let common_index = mirror.last_common_index(peer);
        let kept = (common_index - mirror.before_first.index) as usize;
        if was_leader {
            checks.require(Invariant::LeaderAppendOnly, kept >= mirror.entries.len(), || {
                format!("the leader S{} drops its entries after {common_index}", peer.id())
            });
        }
        mirror.entries.truncate(kept);
        if last.index > common_index {
            self.check_new_entries(peer, mirror, checks);
        }
        mirror.last = last;

        if let Some(prefix) = self.prefix_through(last) {
            self.configurations.check_in_force(peer, prefix.configuration, checks);
        }
    }

    /// Checks the entries that `peer` has beyond its `mirror`, and adds them there.
    fn check_new_entries(
        &mut self,
        peer: &Peer<Store>,
        mirror: &mut LogMirror,
        checks: &mut Checks,
    ) {
        let previous = mirror.entries.back().map_or(mirror.before_first, |entry| entry.id);
        let Some(mut prefix) = self.prefix_through(previous) else {
            panic!("the log of S{} begins after {previous}, which no peer appended", peer.id())
        };

        for entry in peer.entries_from(previous.index + 1) {
            let id = entry.id;
            prefix.hash = add_number(prefix.hash, id.term);
            prefix.hash = add_number(prefix.hash, u64::from(entry.tag));
            prefix.hash = add_bytes(prefix.hash, &entry.data);
            if let Some(configuration) = configuration_of(&entry) {
                let previous = std::mem::replace(&mut prefix.configuration, id);
                self.configurations.record_append(peer, id, previous, configuration, checks);
            }

            let first_seen = *self.prefixes.entry((id.index, id.term)).or_insert(prefix);
            checks.require(Invariant::LogMatching, first_seen == prefix, || {
                format!("S{} holds {id}, but its log up to there differs from another", peer.id())
            });
            mirror.entries.push_back(HashedEntry { id, hash: prefix.hash });
        }
    }

    /// Checks the entries that `peer` has committed since its commit index was `old_commit_index`.
    pub(crate) fn check_commits(
        &mut self,
        peer: &Peer<Store>,
        mirror: &mut LogMirror,
        old_commit_index: Index,
        checks: &mut Checks,
    ) {
        for index in old_commit_index + 1..=peer.commit_index() {
            let entry = match mirror.at(index) {
                Some(entry) => entry,
                None if index == mirror.base.index => {
                    let prefix = self.prefix_through(mirror.base);
                    let hash = prefix.expect("some peer held a snapshot's last entry").hash;
                    HashedEntry { id: mirror.base, hash }
                }
                // The entry has been compacted into a snapshot. It is checked indirectly, because the hash of the
                // snapshot's last entry covers all earlier entries.
                None => continue,
            };

            if index == self.commit_index() + 1 {
                self.committed.push(entry);
                self.configurations.record_commit(entry.id);
            }
            let is_same = self.committed.get(index as usize - 1) == Some(&entry);
            checks.require(Invariant::StateMachineSafety, is_same, || {
                let committed = self.committed_at(index);
                format!("S{} commits {}, but {committed:?} is committed there", peer.id(), entry.id)
            });
        }
        mirror.compact();
    }

    /// Checks the configurations that the current step has appended.
    pub(crate) fn check_new_configurations(&mut self, checks: &mut Checks) {
        let last_committed = self.committed_at(self.commit_index()).unwrap_or_default();
        self.configurations.check_overlaps(last_committed, checks);
    }

    /// Checks the `configuration` of a snapshot of `peer` that ends at `base`.
    pub(crate) fn check_snapshot(
        &self,
        peer: PeerId,
        base: EntryId,
        configuration: &Configuration,
        checks: &mut Checks,
    ) {
        if let Some(prefix) = self.prefix_through(base) {
            self.configurations.check_snapshot(peer, configuration, prefix.configuration, checks);
        }
    }

    /// Checks that a new leader holds all committed entries.
    pub(crate) fn check_new_leader(
        &self,
        peer: &Peer<Store>,
        mirror: &LogMirror,
        checks: &mut Checks,
    ) {
        let Some(&last) = self.committed.last() else { return };
        let holds_it = last.id.index <= mirror.base.index || mirror.at(last.id.index) == Some(last);
        // A delayed vote can elect a leader for an old term after a later term has committed entries. That leader need
        // not have those entries.
        let is_term_over = last.id.term >= peer.current_term();
        checks.require(Invariant::LeaderCompleteness, holds_it || is_term_over, || {
            format!("S{} leads T{} without {}", peer.id(), peer.current_term(), last.id)
        });
    }
}
