//! Every configuration that any log has held: invariants 35 to 38.

use std::collections::BTreeMap;

use oarlock_raft::simulation::Peer;
use oarlock_raft::{Configuration, EntryId, Index, PeerId, Term};

use super::majority::majorities_overlap;
use crate::cluster::state::store::Store;
use crate::engine::invariant::{Checks, Invariant};

/// Records every configuration that a leader has appended, under the id of its log entry. The initial configuration has
/// no entry, and uses the id `0@0`, which means index zero and term zero.
#[derive(Debug)]
pub(crate) struct ConfigurationTracker {
    /// The configuration with which the first nodes were started.
    initial: Configuration,
    appended: BTreeMap<(Index, Term), Configuration>,
    /// The entries of the committed configurations, oldest first.
    committed: Vec<EntryId>,
    /// The entries of the configurations that were appended in the current step.
    unchecked: Vec<EntryId>,
}

impl ConfigurationTracker {
    pub(super) fn new(initial: Configuration) -> Self {
        Self { initial, appended: BTreeMap::new(), committed: Vec::new(), unchecked: Vec::new() }
    }

    fn at(&self, id: EntryId) -> &Configuration {
        self.appended.get(&(id.index, id.term)).unwrap_or(&self.initial)
    }

    fn last_committed_entry(&self) -> EntryId {
        self.committed.last().copied().unwrap_or_default()
    }

    /// The latest committed configuration.
    pub(crate) fn committed(&self) -> &Configuration {
        self.at(self.last_committed_entry())
    }

    pub(crate) fn committed_count(&self) -> u64 {
        self.committed.len() as u64
    }

    pub(crate) fn was_committed(&self, configuration: &Configuration) -> bool {
        *configuration == self.initial
            || self.committed.iter().any(|&id| self.at(id) == configuration)
    }

    /// Whether any configuration, committed or not, has retired `peer`.
    pub(crate) fn was_ever_retired(&self, peer: PeerId) -> bool {
        self.appended.values().any(|configuration| configuration.is_retired(peer))
    }

    /// Records that the log of `peer` holds `configuration` in the entry `id`. `previous` is the entry of the preceding
    /// configuration in that log. The first peer for which an entry is recorded is the leader that has just appended
    /// it.
    pub(super) fn record_append(
        &mut self,
        peer: &Peer<Store>,
        id: EntryId,
        previous: EntryId,
        configuration: Configuration,
        checks: &mut Checks,
    ) {
        if self.appended.insert((id.index, id.term), configuration).is_some() {
            return;
        }
        self.unchecked.push(id);
        checks.require(Invariant::OneChangeAtATime, peer.commit_index() >= previous.index, || {
            let new = self.at(id);
            let old = self.at(previous);
            format!("S{} appends {new} at {id} before {old} at {previous} is committed", peer.id())
        });
    }

    /// Records that the entry `id`, which need not be a configuration, is committed.
    pub(super) fn record_commit(&mut self, id: EntryId) {
        if self.appended.contains_key(&(id.index, id.term)) {
            self.committed.push(id);
        }
    }

    /// Checks each configuration that was appended in the current step. Each of its majorities must intersect each
    /// majority of every configuration that may be in force. Those are the latest committed configuration, and all that
    /// can still be committed.
    ///
    /// A deposed leader may append a configuration that can never be committed. That is the case if another entry is
    /// already committed at its index, or if its term is below the term of `last_committed`. Such a configuration is
    /// harmless, and is ignored.
    pub(super) fn check_overlaps(&mut self, last_committed: EntryId, checks: &mut Checks) {
        let can_be_committed =
            |index, term| index > last_committed.index && term >= last_committed.term;

        for id in std::mem::take(&mut self.unchecked) {
            if !can_be_committed(id.index, id.term) && id != self.last_committed_entry() {
                continue;
            }
            let new = self.at(id);
            let uncommitted = self
                .appended
                .iter()
                .filter(|((index, term), _)| can_be_committed(*index, *term))
                .map(|(_, configuration)| configuration);
            for other in uncommitted.chain([self.committed()]) {
                checks.require(
                    Invariant::MajoritiesOverlap,
                    majorities_overlap(new, other),
                    || format!("{new} at {id} and {other} have disjoint majorities"),
                );
            }
        }
    }

    /// Checks that `peer` uses the latest configuration in its log, which is at `latest`.
    pub(super) fn check_in_force(&self, peer: &Peer<Store>, latest: EntryId, checks: &mut Checks) {
        let found = peer.configuration();
        checks.require(Invariant::ConfigurationOfLog, self.matches(found, latest), || {
            format!("S{} uses {found} instead of {} at {latest}", peer.id(), self.at(latest))
        });
    }

    /// Checks that the configuration `found` in a snapshot of `peer` is the one at `latest`.
    pub(super) fn check_snapshot(
        &self,
        peer: PeerId,
        found: &Configuration,
        latest: EntryId,
        checks: &mut Checks,
    ) {
        checks.require(Invariant::ConfigurationOfSnapshot, self.matches(found, latest), || {
            format!("a snapshot of S{peer} has {found} instead of {} at {latest}", self.at(latest))
        });
    }

    /// Whether `found` is the configuration that the entry `id` holds. For the initial configuration, an empty one also
    /// matches, because a joining peer starts without knowing any members.
    fn matches(&self, found: &Configuration, id: EntryId) -> bool {
        found == self.at(id) || (id == EntryId::default() && *found == Configuration::default())
    }
}
