//! Prevents a split brain at bootstrap when another member refuses this peer's connections.
//!
//! A node of another cluster refuses this peer's connection, and so never sends it a Raft message. The
//! [bootstrap](super::storage_identity) would therefore treat that node as down. But the node may hold the data of an
//! existing cluster, whose member list an operator has edited to add new nodes. If those empty nodes are a majority of
//! the list, they would bootstrap a second cluster. To prevent that, the transport reports the outcome of each
//! connection attempt to the rules, as a [`Reception`].
//!
//! A bootstrap normally needs only a majority, provided that its peers saw each other's storage ids while they were in
//! term 0. So when a voter refuses a peer whose log is empty, that peer moves past term 0, and forgets the storage ids
//! that it saw. Any bootstrap that involves the peer then needs the votes of all initial voters. The term is on disk,
//! so this requirement survives a restart. It also still holds if the refusing node goes down.
//!
//! A voter that is not listening at all cannot be distinguished from a new node that has not started yet, so a majority
//! bootstraps without it. If that voter later returns with another cluster's data, the nodes that list it as a member
//! report the conflict.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oarlock_rpc_core::Reception;

use super::{HealthIssue, Rules};
use crate::types::PeerId;

/// A bootstrap waits this much longer for a voter that is listening but does not reply. That node
/// may still be starting, with the data directory of another cluster.
const LISTENING_VOTER_WAIT: Duration = Duration::from_secs(10);

impl Rules {
    /// Records the outcome of this peer's latest attempt to connect to `peer`.
    pub(crate) fn on_reception(&mut self, peer: PeerId, reception: Reception, now: Instant) {
        if matches!(reception, Reception::Pending | Reception::Accepted) {
            self.identity.listening.insert(peer);
        } else {
            self.identity.listening.remove(&peer);
        }

        match reception {
            Reception::Accepted => {
                self.wake.members |= self.identity.refusals.remove(&peer).is_some();
            }
            Reception::OtherCluster | Reception::OtherSecret | Reception::OtherNode => {
                let is_new = self.identity.refusals.insert(peer, reception).is_none();
                if is_new && self.awaits_bootstrap() && self.configuration().is_voter(peer) {
                    self.require_all_initial_voters(now);
                }
            }
            _ => {}
        }
    }

    fn awaits_bootstrap(&self) -> bool {
        self.tracks_storage_ids() && self.log.last().index == 0
    }

    /// Abandons any bootstrap in progress, and makes the next one require every initial voter.
    fn require_all_initial_voters(&mut self, now: Instant) {
        self.identity.met_early.clear();
        self.wake.members = true;
        if self.current_term == 0 {
            self.advance_to_term(1, now);
        } else {
            self.become_follower(None, now);
        }
    }

    /// Whether this leader still delays the next step of the bootstrap for `voter`, which has not replied.
    pub(super) fn waits_for_initial_voter(&self, voter: PeerId, now: Instant) -> bool {
        let may_be_starting = self.awaits_bootstrap() && self.identity.listening.contains(&voter);
        let extra_wait = if may_be_starting { LISTENING_VOTER_WAIT } else { Duration::ZERO };
        self.identity.bootstrap_wait_until.is_some_and(|until| now < until + extra_wait)
    }

    /// The health issue of a peer that does not bootstrap because voters have refused it.
    pub(super) fn refused_bootstrap(&self) -> Option<HealthIssue> {
        let refusing = self.identity.refusals.keys().copied();
        let by: Vec<PeerId> = refusing.filter(|it| self.configuration().is_voter(*it)).collect();
        (self.awaits_bootstrap() && !by.is_empty()).then_some(HealthIssue::Refused { by })
    }

    /// The members at whose addresses a node of another cluster has replied.
    ///
    /// A node that refuses the connection because it has a different cluster secret is included only if no storage id
    /// is recorded for it. It has then never taken part in this cluster, and may belong to another one.
    pub(crate) fn foreign_members(&self) -> BTreeSet<PeerId> {
        let configuration = self.configuration();
        let is_foreign = |(peer, reception): &(&PeerId, &Reception)| match reception {
            Reception::OtherCluster => configuration.is_member(**peer),
            Reception::OtherSecret => configuration.lacks_recorded_storage_id(**peer),
            _ => false,
        };
        self.identity.refusals.iter().filter(is_foreign).map(|(peer, _)| *peer).collect()
    }
}

#[cfg(test)]
mod tests;
