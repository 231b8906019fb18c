//! The facts about the past that the invariants refer to. No peer can see them.

use oarlock_raft::simulation::model::Machine;
use oarlock_raft::{Entry, Index, Term};

use crate::event::Node;
use crate::observation::{Bootstrap, Digest, Observation, Record};
use crate::scenario::Scenario;
use crate::violation::{Checked, ensure};

pub(crate) const TERMS_MAX: usize = 7;

/// An entry that some peer has considered committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Committed {
    pub(crate) record: Record,
    /// The term of the first peer that did so.
    pub(crate) in_term: Term,
    /// The state after this entry.
    pub(crate) machine: Machine,
    /// The configuration at this entry.
    pub(crate) configuration: Option<Digest>,
}

/// The leaders and the committed entries so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// The leader of each term, or 0.
    leaders: [Node; TERMS_MAX + 1],
    pub(crate) committed: Vec<Committed>,
    /// If there can be rival bootstraps, the first one that was completed.
    pub(crate) cluster: Option<Bootstrap>,
    /// Whether another bootstrap was completed too.
    pub(crate) has_second_cluster: bool,
}

impl History {
    pub(crate) fn at(&self, index: Index) -> Option<&Committed> {
        self.committed.get(index.checked_sub(1)? as usize)
    }

    /// Whether the invariants apply to a log that comes from `bootstrap`.
    pub(crate) fn covers(&self, bootstrap: Bootstrap, scenario: &Scenario) -> bool {
        !scenario.has_rival_bootstraps()
            || self.cluster.is_some_and(|cluster| cluster.number == bootstrap.number)
    }

    /// A quick test that [`after`](Self::after) would change nothing.
    pub(crate) fn is_unaffected_by(&self, peer: &Observation) -> bool {
        self.cluster.is_none()
            && peer.commit_index <= self.committed.len() as Index
            && (!peer.is_leader() || self.leaders[peer.term as usize] == peer.node)
    }

    /// The history after a step has led to `peer`, whose log has `entries`.
    pub(crate) fn after(
        &self,
        peer: &Observation,
        entries: &[Entry],
        scenario: &Scenario,
    ) -> Checked<Self> {
        let mut next = self.clone();
        let Observation { node, term, committed_bootstrap: bootstrap, .. } = *peer;
        if scenario.has_rival_bootstraps() && bootstrap.is_done {
            let cluster = next.cluster.get_or_insert(bootstrap);
            if cluster.number == bootstrap.number {
                cluster.records_all_voters |= bootstrap.records_all_voters;
            } else {
                ensure!(
                    OneCluster,
                    !cluster.records_all_voters,
                    "S{node} completes a second bootstrap, although the first has recorded all voters"
                );
                next.has_second_cluster = true;
            }
        }

        if !next.covers(peer.bootstrap, scenario) {
            return Ok(next);
        }

        if peer.is_leader() {
            let earlier = std::mem::replace(&mut next.leaders[term as usize], node);
            ensure!(
                ElectionSafety,
                earlier == 0 || earlier == node,
                "S{earlier} and S{node} both lead T{term}"
            );
        }

        for index in next.committed.len() as Index + 1..=peer.commit_index {
            let entry = entries.iter().find(|entry| entry.id.index == index);
            ensure!(StateMachineSafety, entry.is_some(), "S{node} has compacted {index} too early");
            next.committed.extend(entry.map(|entry| next.successor(entry, term)));
        }
        Ok(next)
    }

    fn successor(&self, entry: &Entry, in_term: Term) -> Committed {
        let previous = self.committed.last();
        let record = Record::new(entry);
        Committed {
            record,
            in_term,
            machine: previous.map_or_default(|it| it.machine).after(entry),
            configuration: record.configuration.or(previous.and_then(|it| it.configuration)),
        }
    }
}
