//! Checks the answers to membership changes, and the members at the end: invariants 40 and 41.

use oarlock_raft::{Change, ChangeError, Configuration, PeerId};

use crate::cluster::world::Cluster;
use crate::engine::invariant::Invariant;

impl Cluster {
    /// Checks the report of `node` that `change` has completed and resulted in `configuration`.
    pub(crate) fn check_change_done(
        &mut self,
        node: PeerId,
        change: &Change,
        configuration: &Configuration,
    ) {
        let is_done = self.logs.configurations.was_committed(configuration)
            && !configuration.is_joint()
            && change.add.keys().all(|peer| configuration.voters().contains(peer))
            && !change.remove.iter().any(|&peer| configuration.is_member(peer));
        self.engine.require(Invariant::ChangesAreDone, is_done, || {
            format!("S{node} reports {change:?} as done, with {configuration}")
        });
        self.administrator.confirmed_voters.extend(configuration.voters());
        self.administrator.confirmed_retired.extend(configuration.retired());
    }

    /// Checks that the reason for which a node permanently refused `change` is true.
    pub(crate) fn check_change_refused(&mut self, change: &Change, error: &ChangeError) {
        let is_justified = match error {
            ChangeError::Retired { id } => {
                change.add.contains_key(id) && self.logs.configurations.was_ever_retired(*id)
            }
            ChangeError::NoVoters => change.add.keys().all(|id| change.remove.contains(id)),
            _ => false,
        };
        self.engine.require(Invariant::ChangesAreDone, is_justified, || {
            format!("{change:?} is refused: {error}")
        });
    }

    /// At the end, completed changes must still be in force, and removed peers must have stopped.
    pub(super) fn check_final_members(&mut self) {
        let last = self.logs.configurations.committed();
        let voters = &self.administrator.confirmed_voters;
        let retired = &self.administrator.confirmed_retired;
        let changes_stay = retired.iter().all(|&id| last.is_retired(id))
            && voters.iter().all(|id| last.voters().contains(id) || last.is_retired(*id));
        self.engine.require(Invariant::ChangesAreDone, changes_stay, || {
            format!("the run ends with {last}, after {voters:?} voted and {retired:?} retired")
        });

        // Check that removed peers have stopped. A peer can learn of its removal only if it knows that it was a member,
        // and knows a current voter to ask. Other removed peers are exempt.
        for peer in self.nodes.peers().filter(|peer| last.is_retired(peer.id())) {
            let id = peer.id();
            let known = peer.configuration();
            let was_member = known.is_member(id) || known.is_retired(id);
            let knows_a_voter = !known.voters().is_disjoint(last.voters());
            self.engine.require(
                Invariant::RemovedPeersLeave,
                !(was_member && knows_a_voter),
                || format!("the removed S{id} still runs with {known}; the members are {last}"),
            );
        }
    }
}
