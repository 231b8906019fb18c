//! What a peer concludes from the way in which the other members receive its connections.
//!
//! A node that refuses a connection sends no message, so the [bootstrap](super::storage_identity)
//! would take it for one that is down. But it may hold the data of a cluster whose list of members was
//! edited. A majority of empty peers would then bootstrap a second cluster that names it.
//!
//! So a peer with an empty log leaves term 0 when a voter refuses it, and forgets the storage ids that
//! it saw there. A bootstrap with this peer then needs the votes of all initial voters. The term is on
//! the disk, so that also holds after a restart, and while the refusing node is down.
//!
//! A voter that does not listen at all cannot be told from a new one, and a majority bootstraps without it.
//! If it returns with another cluster's data, the nodes that list it report that.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oarlock_rpc_core::Reception;

use super::{HealthIssue, Rules};
use crate::types::PeerId;

/// A bootstrap waits this much longer for a voter that listens and does not answer. That node may be
/// reading the directory of another cluster.
const LISTENER_PATIENCE: Duration = Duration::from_secs(10);

impl Rules {
    /// Notes how `peer` has received this peer's latest dial.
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

    /// Gives up a bootstrap that is under way, and lets the next one need every initial voter.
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
        let patience = if may_be_starting { LISTENER_PATIENCE } else { Duration::ZERO };
        self.identity.bootstrap_wait_until.is_some_and(|until| now < until + patience)
    }

    /// The health issue of a peer that does not bootstrap because voters have refused it.
    pub(super) fn refused_bootstrap(&self) -> Option<HealthIssue> {
        let refusing = self.identity.refusals.keys().copied();
        let by: Vec<PeerId> = refusing.filter(|it| self.configuration().is_voter(*it)).collect();
        (self.awaits_bootstrap() && !by.is_empty()).then_some(HealthIssue::Refused { by })
    }

    /// The members at whose addresses a node of another cluster has answered. One with another secret
    /// may have a cluster too, unless it has been part of this one.
    pub(crate) fn foreign_members(&self) -> BTreeSet<PeerId> {
        let configuration = self.configuration();
        let is_foreign = |(peer, reception): &(&PeerId, &Reception)| match reception {
            Reception::OtherCluster => configuration.is_member(**peer),
            Reception::OtherSecret => configuration.has_never_met(**peer),
            _ => false,
        };
        self.identity.refusals.iter().filter(is_foreign).map(|(peer, _)| *peer).collect()
    }
}

#[cfg(test)]
mod tests;
