//! The members thread. It connects to members as they join, and logs changes of the leader and the membership. It also
//! stops the peer in two cases: when the peer has been removed from the cluster (section 6), and when a leader's
//! message reveals a violation of Raft's safety properties.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use oarlock_rpc_core::End;

use super::change_log::ChangeLog;
use crate::cluster::Connect;
use crate::error::Stopped;
use crate::peer::Shared;
use crate::rules::{Due, Rules};
use crate::types::PeerId;

/// How long to wait before retrying the members that could not be connected to.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The other members, with their addresses.
type Addresses = BTreeMap<PeerId, String>;

/// The state of the members thread.
pub(crate) struct Members {
    connect: Arc<dyn Connect>,
    /// The members at the last update.
    known: Addresses,
    /// The members to which there is a connection.
    connected: Addresses,
    /// When to retry the members without a connection, if there are any.
    retry_at: Option<Instant>,
}

impl Members {
    /// Connects to the current members.
    pub(crate) fn connect(shared: &Shared, connect: Arc<dyn Connect>) -> Self {
        let known = Addresses::new();
        let connected = Addresses::new();
        let mut members = Self { connect, known, connected, retry_at: None };
        members.update_connections(shared, shared.look(|rules, _| rules.other_members()));
        members
    }

    /// The thread's body.
    pub(crate) fn run(mut self, shared: &Arc<Shared>) {
        let mut change_log = ChangeLog::default();
        loop {
            // `None` means that the peer must stop.
            let due = |rules: &mut Rules, now| match (rules.other_members(), self.retry_at) {
                _ if rules.is_removed() || rules.contradiction().is_some() => Due::Now(None),
                _ if change_log.has_changed(rules) => Due::Now(Some(self.known.clone())),
                (wanted, None) if wanted == self.known => Due::WhenWoken,
                (wanted, Some(at)) if wanted == self.known && now < at => Due::At(at),
                (wanted, _) => Due::Now(Some(wanted)),
            };
            let Ok(wanted) = shared.take(&shared.members, due) else { break };
            if let Some(contradiction) =
                shared.look(|rules, _| rules.contradiction().map(str::to_owned))
            {
                log::error!(target: "CONF", "this node stops: {contradiction}");
                shared.stop(Stopped::contradicted(&contradiction));
                break;
            }
            change_log.log_changes(shared);
            let Some(wanted) = wanted else {
                log::info!(target: "CONF", "this node was removed from its {}", group_or_cluster());
                shared.stop(Stopped::removed());
                break;
            };
            self.update_connections(shared, wanted);
        }

        // The peer has stopped: close all connections.
        self.connected.keys().for_each(|&peer| shared.set_end(peer, None));
    }

    /// Connects to the members in `wanted`, and disconnects from all others.
    ///
    /// A member with a new address keeps its old connection until the new one replaces it.
    /// Otherwise other threads would briefly see no connection, and conclude that the member is
    /// down.
    fn update_connections(&mut self, shared: &Shared, wanted: Addresses) {
        self.connected.retain(|&peer, _| {
            let stays = wanted.contains_key(&peer);
            if !stays {
                shared.set_end(peer, None);
            }
            stays
        });
        for (&peer, address) in &wanted {
            if self.connected.get(&peer) == Some(address) {
                continue;
            }
            if let Some(end) = self.connect.connect(peer, address) {
                shared.set_end(peer, Some(Arc::clone(&end)));
                watch_reception(shared, peer, &*end);
                self.connected.insert(peer, address.clone());
                continue;
            }

            if self.connected.remove(&peer).is_some() {
                shared.set_end(peer, None);
            }
            if self.known.get(&peer) != Some(address) {
                log::warn!(target: "CONF", "node {peer} cannot be reached at the address {address:?}");
            }
        }

        let are_all_connected = self.connected.len() == wanted.len();
        self.retry_at = (!are_all_connected).then(|| Shared::now() + RETRY_INTERVAL);
        self.known = wanted;
    }
}

/// Reports to the rules whether `peer` accepts or refuses the connection attempts of `end`.
fn watch_reception(shared: &Shared, peer: PeerId, end: &dyn End) {
    // The peer owns the connection and thus this callback, so a strong reference would be a cycle.
    let shared = Weak::clone(&shared.this);
    end.watch_reception(Box::new(move |reception| {
        let Some(shared) = shared.upgrade() else { return false };
        shared.step(|rules, now| rules.on_reception(peer, reception, now)).is_ok()
    }));
}

/// Returns "group" or "cluster", for the log message that says what this peer was removed from. A node may run several
/// Raft groups. Group 1 determines the membership of the cluster, so a node that leaves any other group may remain in
/// the cluster.
fn group_or_cluster() -> &'static str {
    if oarlock_sync::log_scope::group().is_some_and(|group| group > 1) {
        "group"
    } else {
        "cluster"
    }
}
