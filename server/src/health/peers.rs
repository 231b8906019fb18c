//! Asks the other nodes how they are, and keeps their latest answers.
//!
//! One call brings a node's report on all its groups. A node of version 0.1.0 does not know that call.
//! So a node without a report is also asked for the status of each group, which every version gives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use oarlock_kvserver::{KV_STATUS, KvServer, NodeStatus};
use oarlock_rpc::{Completion, End, codec};
use parking_lot::Mutex;

use super::calls::REPORT;
use super::picture::{Contact, FIRST, MemberReport, NodeReport};

/// The latest answers of the other nodes. An answer counts whenever it comes, also after its round.
#[derive(Clone, Debug, Default)]
pub(super) struct Peers(Arc<Mutex<BTreeMap<u64, Peer>>>);

#[derive(Debug)]
struct Peer {
    /// When the node answered last, or else when it was asked first.
    heard_at: Instant,
    /// Whether a whole round has passed since then.
    has_missed_round: bool,
    report: Option<Arc<NodeReport>>,
    /// Without a report: the status of its member of each group.
    statuses: BTreeMap<u64, NodeStatus>,
}

impl Peers {
    /// Asks the other members of `groups`, without waiting. Each call holds a clone of `in_flight`
    /// until it has ended.
    ///
    /// Returns the ends, for the caller to keep during the round. Raft drops the end to a member that
    /// gets a new address, which would fail the calls on it.
    pub(super) fn ask(
        &self,
        groups: &[(u64, KvServer)],
        in_flight: &Sender<()>,
    ) -> Vec<Arc<dyn End>> {
        let mut ends = Vec::new();
        let mut members = BTreeSet::new();
        for (group, server) in groups {
            let group = *group;
            for (node, end) in server.replicated().raft().ends() {
                let node = node.node();
                members.insert(node.0);
                let has_report =
                    self.0.lock().entry(node.0).or_insert_with(Peer::new).report.is_some();
                if group == FIRST {
                    let on_reply = self.on_reply(node.0, in_flight, Peer::take_report);
                    end.start_inquiry(REPORT, Vec::new(), on_reply);
                }
                if !has_report {
                    let take = move |peer: &mut Peer, reply| peer.take_status(group, reply);
                    end.start_inquiry(
                        KV_STATUS,
                        Vec::new(),
                        self.on_reply(node.0, in_flight, take),
                    );
                }
                ends.push(end);
            }
            if group == FIRST {
                // The first group has removed these nodes, so no further report comes from them.
                let mut peers = self.0.lock();
                let removed = peers.iter_mut().filter(|(node, _)| !members.contains(*node));
                removed.for_each(|(_, peer)| peer.report = None);
            }
        }
        self.0.lock().retain(|node, _| members.contains(node));
        ends
    }

    fn on_reply(
        &self,
        node: u64,
        in_flight: &Sender<()>,
        take: impl FnOnce(&mut Peer, Option<Vec<u8>>) + Send + 'static,
    ) -> Completion {
        let peers = self.clone();
        let in_flight = in_flight.clone();
        Completion::new(move |reply| {
            if let Some(peer) = peers.0.lock().get_mut(&node) {
                take(peer, reply);
            }
            drop(in_flight);
        })
    }

    /// Ends the round of questions that `began` then.
    pub(super) fn end_round(&self, began: Instant) {
        for peer in self.0.lock().values_mut() {
            peer.has_missed_round = peer.heard_at < began;
        }
    }

    /// The outcome of the latest question to each node.
    pub(super) fn contacts(&self, now: Instant) -> BTreeMap<u64, Contact> {
        self.0.lock().iter().map(|(node, peer)| (*node, peer.contact(now))).collect()
    }
}

impl Peer {
    fn new() -> Self {
        let heard_at = Instant::now();
        Self { heard_at, has_missed_round: false, report: None, statuses: BTreeMap::new() }
    }

    fn take_report(&mut self, reply: Option<Vec<u8>>) {
        self.report = reply.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        if self.report.is_some() {
            self.statuses.clear();
            self.note_answer();
        }
    }

    fn take_status(&mut self, group: u64, reply: Option<Vec<u8>>) {
        match reply.and_then(|bytes| codec::decode::<NodeStatus>(&bytes).ok()) {
            Some(mut status) if self.report.is_none() => {
                // A lost member goes on naming a leader that is long gone.
                status.leader = status.leader.filter(|_| status.trouble.is_none());
                self.statuses.insert(group, status);
                self.note_answer();
            }
            _ => drop(self.statuses.remove(&group)),
        }
    }

    fn note_answer(&mut self) {
        self.heard_at = Instant::now();
        self.has_missed_round = false;
    }

    fn contact(&self, now: Instant) -> Contact {
        if self.has_missed_round || (self.report.is_none() && self.statuses.is_empty()) {
            return Contact::Silent(now.saturating_duration_since(self.heard_at));
        }

        Contact::Answers(self.report.clone().unwrap_or_else(|| {
            let member = |(group, status): (&u64, &NodeStatus)| {
                (*group, MemberReport { status: status.clone(), writing_for: Duration::ZERO })
            };
            let members = self.statuses.iter().map(member).collect();
            Arc::new(NodeReport { members, ..NodeReport::default() })
        }))
    }
}
