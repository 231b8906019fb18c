//! The rules by which the leader of one term chooses the named master. They use no clock and no
//! I/O.
//!
//! Time is counted in *rounds*, in each of which every node is polled once. A leader whose process
//! was paused therefore does not mistake its own pause for a failure of the other nodes.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_raft::{PeerId, Term};

use crate::resp::server_state::master::{Candidacy, Decision, Fitness, Naming};

/// The master is replaced when it has not reported itself able to serve for this many rounds. If
/// the cause is that the leader itself is partitioned, the leader steps down before that time.
pub(super) const UNFIT_ROUNDS_MAX: u64 = 15;

/// The leader waits this many rounds for a reply, and trusts a reply for this many rounds.
const ANSWER_ROUNDS: u64 = 3;

pub(super) struct Chooser {
    me: PeerId,
    pub(super) term: Term,
    round: u64,
    majority: usize,
    /// All nodes, including this one.
    nodes: BTreeMap<PeerId, Progress>,
    /// Until this leader has decided, the latest naming that any node knows.
    naming: Option<Naming>,
    has_decided: bool,
    is_unwanted: bool,
    /// The round in which the master was told that it is replaced.
    notice_in: Option<u64>,
}

/// The state of polling one node. The fields that end in `_in` are round numbers, where 0 means
/// never. A reply is recorded under the round in which its poll was sent.
#[derive(Default)]
struct Progress {
    asked_in: u64,
    told: Decision,
    answered_in: u64,
    fit_in: u64,
    fitness: Fitness,
    /// Whether the last call to the node failed.
    is_down: bool,
}

impl Chooser {
    pub(super) fn new(me: PeerId, term: Term) -> Self {
        Self {
            me,
            term,
            round: 0,
            majority: 1,
            nodes: BTreeMap::new(),
            naming: None,
            has_decided: false,
            is_unwanted: false,
            notice_in: None,
        }
    }

    pub(super) fn begin_round(&mut self, nodes: &BTreeSet<PeerId>, majority: usize) {
        self.round += 1;
        self.majority = majority;
        self.nodes.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.nodes.entry(*node).or_default();
        }
    }

    /// Whether `node` lacks this round's notice, or the current decision.
    pub(super) fn is_due(&self, node: PeerId) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|it| it.asked_in < self.round || it.told != self.decision())
    }

    /// Records that `node` is sent a notice. The caller must report its [reply](Self::on_reply)
    /// before the next.
    pub(super) fn on_sent(&mut self, node: PeerId) {
        let decision = self.decision();
        if let Some(progress) = self.nodes.get_mut(&node) {
            progress.asked_in = self.round;
            progress.told = decision;
        }
    }

    /// Handles the reply of `node`, which is `None` if the call has failed.
    pub(super) fn on_reply(&mut self, node: PeerId, candidacy: Option<&Candidacy>) {
        let Some(progress) = self.nodes.get_mut(&node) else { return };
        progress.is_down = candidacy.is_none();
        if let Some(candidacy) = candidacy {
            progress.answered_in = progress.asked_in;
            progress.fitness = candidacy.fitness;
            if candidacy.fitness == Fitness::Fit {
                progress.fit_in = progress.asked_in;
            }
            if !self.has_decided {
                self.naming = self.naming.max(candidacy.naming);
            }
            self.is_unwanted |= self.has_decided && candidacy.unwanted == self.naming;
        }
        self.decide();
    }

    pub(super) fn decision(&self) -> Decision {
        let naming = self.naming.filter(|_| self.has_decided);
        Decision { naming, is_ending: self.notice_in.is_some() }
    }

    /// The nodes that could be the master now.
    pub(super) fn fit_nodes(&self) -> BTreeSet<PeerId> {
        let is_fit = |it: &Progress| self.answers(it) && it.fitness == Fitness::Fit;
        self.nodes.iter().filter(|(_, it)| is_fit(it)).map(|(node, _)| *node).collect()
    }

    fn answers(&self, progress: &Progress) -> bool {
        let is_recent = self.round <= progress.answered_in + ANSWER_ROUNDS;
        !progress.is_down && progress.answered_in > 0 && is_recent
    }

    fn decide(&mut self) {
        // Before its first decision, a new leader waits briefly for all nodes to reply, because one
        // of them may know a more recent choice of master.
        let has_heard_all = self.nodes.values().all(|it| it.is_down || it.answered_in > 0);
        if !self.has_decided && !has_heard_all && self.round <= ANSWER_ROUNDS {
            return;
        }

        let master = self.naming.map(|naming| naming.node);
        let progress = master.and_then(|master| self.nodes.get(&master));
        let must_be_replaced = progress.is_none_or(|progress| self.must_be_replaced(progress));
        let needs_notice = progress.is_some_and(|progress| self.answers(progress))
            && self.notice_in.is_none_or(|round| round == self.round);

        // The leader prefers itself as the successor, which saves clients a network hop.
        let candidates = self.fit_nodes().into_iter().filter(|node| Some(*node) != master);
        let successor = candidates.min_by_key(|node| *node != self.me).filter(|_| must_be_replaced);

        self.notice_in = (successor.is_some() && needs_notice).then_some(self.round);
        let inherited = master.filter(|_| !self.has_decided);
        if let Some(node) = successor.filter(|_| !needs_notice).or(inherited) {
            let serial = self.naming.map_or(0, |naming| naming.serial) + 1;
            self.naming = Some(Naming { term: self.term, serial, node });
            self.has_decided = true;
            self.is_unwanted = false;
        }
    }

    fn must_be_replaced(&self, master: &Progress) -> bool {
        // A failed call does not prove that the master is dead, because the leader itself may be
        // partitioned. So the master counts as dead only if a majority of the nodes have replied
        // more recently than the master.
        let is_witness = |it: &&Progress| !it.is_down && it.answered_in > master.answered_in;
        let is_dead =
            master.is_down && self.nodes.values().filter(is_witness).count() >= self.majority;
        is_dead
            || self.is_unwanted
            || master.fitness == Fitness::Stopping
            || self.round > master.fit_in + UNFIT_ROUNDS_MAX
    }
}
