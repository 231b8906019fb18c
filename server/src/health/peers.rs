//! Stores the other nodes' latest replies to health requests. A reply is normally one report that covers all groups of
//! a node. For a node that sends no report, such as one that has left group 1, the status of each of its replicas
//! is stored instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::NodeStatus;
use parking_lot::Mutex;

use super::view::{Contact, MemberReport, NodeReport};

/// The latest replies of the other nodes. A reply is used whenever it arrives, even after its round has ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peers(Arc<Mutex<BTreeMap<u64, Peer>>>);

#[derive(Debug)]
struct Peer {
    /// When the node last replied, or when it was first polled if it never has.
    heard_at: Instant,
    /// Whether a whole round has passed since then.
    has_missed_round: bool,
    /// When the node last replied, or was last seen transferring a large message to or from this node. The time for
    /// which the node has been unreachable is measured from this instant.
    alive_at: Instant,
    report: Option<Arc<NodeReport>>,
    /// For a node that sends no report: the status of its replica of each group.
    statuses: BTreeMap<u64, NodeStatus>,
}

impl Peers {
    /// Sets the `nodes` to track, which are those that share a group with this node, and forgets all others. Only the
    /// `members` of group 1 are asked for full reports, so the stored report of any other node is dropped.
    pub(crate) fn expect(&self, members: &BTreeSet<u64>, nodes: &BTreeSet<u64>) {
        let mut peers = self.0.lock();
        peers.retain(|node, _| nodes.contains(node));
        for node in nodes {
            let peer = peers.entry(*node).or_insert_with(Peer::new);
            peer.report.take_if(|_| !members.contains(node));
        }
    }

    pub(crate) fn has_report(&self, node: u64) -> bool {
        self.0.lock().get(&node).is_some_and(|peer| peer.report.is_some())
    }

    /// Records the `report` that arrived from `node` at time `at`. `None` means that the call failed.
    pub(crate) fn take_report(&self, node: u64, report: Option<NodeReport>, at: Instant) {
        if let Some(peer) = self.0.lock().get_mut(&node) {
            peer.take_report(report, at);
        }
    }

    /// Like [`take_report`](Self::take_report), for the status of the node's member of `group`.
    pub(crate) fn take_status(
        &self,
        node: u64,
        group: u64,
        status: Option<NodeStatus>,
        at: Instant,
    ) {
        if let Some(peer) = self.0.lock().get_mut(&node) {
            peer.take_status(group, status, at);
        }
    }

    /// Records that a large message is being transferred to or from `node`. The node's replies may be queued behind
    /// that message, so it must not be considered down merely because they are late.
    pub(crate) fn note_transfer(&self, node: u64, at: Instant) {
        if let Some(peer) = self.0.lock().get_mut(&node) {
            peer.alive_at = peer.alive_at.max(at);
        }
    }

    /// Ends the round that started at `began`, and marks the nodes that have not replied since then.
    pub(super) fn end_round(&self, began: Instant) {
        for peer in self.0.lock().values_mut() {
            peer.has_missed_round = peer.heard_at < began;
        }
    }

    /// The result of the latest request to each node.
    pub(crate) fn contacts(&self, now: Instant) -> BTreeMap<u64, Contact> {
        self.0.lock().iter().map(|(node, peer)| (*node, peer.contact(now))).collect()
    }
}

impl Peer {
    fn new() -> Self {
        let heard_at = Instant::now();
        Self {
            heard_at,
            has_missed_round: false,
            alive_at: heard_at,
            report: None,
            statuses: BTreeMap::new(),
        }
    }

    fn take_report(&mut self, report: Option<NodeReport>, at: Instant) {
        self.report = report.map(Arc::new);
        if self.report.is_some() {
            self.statuses.clear();
            self.note_answer(at);
        }
    }

    fn take_status(&mut self, group: u64, status: Option<NodeStatus>, at: Instant) {
        match status {
            Some(mut status) if self.report.is_none() => {
                // Ignore the leader that a replica names if the replica also reports a problem. A replica that has lost
                // its data never starts an election, so it may keep naming a leader that is long gone.
                status.leader = status.leader.filter(|_| status.trouble.is_none());
                self.statuses.insert(group, status);
                self.note_answer(at);
            }
            _ => drop(self.statuses.remove(&group)),
        }
    }

    fn note_answer(&mut self, at: Instant) {
        self.heard_at = at;
        self.alive_at = self.alive_at.max(at);
        self.has_missed_round = false;
    }

    fn contact(&self, now: Instant) -> Contact {
        if self.has_missed_round || (self.report.is_none() && self.statuses.is_empty()) {
            return Contact::Silent(now.saturating_duration_since(self.alive_at));
        }

        Contact::Answers(self.report.clone().unwrap_or_else(|| {
            let member = |(group, status): (&u64, &NodeStatus)| {
                (*group, MemberReport::from_status(status.clone()))
            };
            let members = self.statuses.iter().map(member).collect();
            Arc::new(NodeReport { members, ..NodeReport::default() })
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_silence_of_a_node_counts_from_its_last_transfer() {
        let peers = Peers::default();
        peers.expect(&[2].into(), &[2].into());
        let transferred_at = Instant::now() + Duration::from_secs(10);
        peers.note_transfer(2, transferred_at);

        let silence = Duration::from_secs(1);
        let contacts = peers.contacts(transferred_at + silence);
        assert_matches!(contacts[&2], Contact::Silent(time) if time == silence);
    }
}
