//! Messages with the card of their sender ([`Card`]): what it says of directories and clusters is learned first.
//! `memory.rs` says why.

use std::time::Instant;

use super::Rules;
use crate::card::{Card, Known, VoterSet};
use crate::message::{
    AppendEntriesArgs, AppendEntriesReply, InstallSnapshotArgs, InstallSnapshotReply,
    RequestVoteArgs, RequestVoteReply, TimeoutNowArgs, TimeoutNowReply,
};
use crate::mistake;
use crate::mutation::AfterDurable;
use crate::types::{PeerId, Term};

impl Rules {
    /// What a message to `peer` says beside its contents.
    pub(crate) fn card_for(&self, peer: PeerId) -> Card {
        Card {
            directory: self.memory.directory,
            founding: self.configuration().founding(),
            voters: VoterSet::of(self.configuration()),
            receiver: self.memory.known.get(&peer).copied().unwrap_or_default(),
            met_early: self.memory.met_early.contains_key(&peer),
            durable_index: self.mutations.durable_index(),
        }
    }

    /// Takes in the card of a request in `term`. What a peer of another cluster sends has no effect, as if it were of the
    /// first term; the card of the answer tells it why.
    fn admit(&mut self, from: PeerId, term: &mut Term, card: &Card, now: Instant) {
        self.learn(from, card, now);
        if self.founding().is_done() && self.founding().differs_from(card.founding) {
            self.memory.apart = Some((from, card.voters));
            self.wake.members = true;
            *term = 0;
        }
    }

    /// [`admit`](Self::admit), for a leader's request.
    fn admit_leader(&mut self, leader: PeerId, term: &mut Term, card: &Card, now: Instant) {
        self.admit(leader, term, card, now);
        self.drop_unfounded_log(*term, card, now);
        if *term > 0 && !mistake!(ForgetsWhatLeadersHad) {
            let (directory, index) = (card.directory, card.durable_index);
            let said = Known { directory, term: *term, index, has_voted: true };
            self.memory.known.entry(leader).or_default().add(said);
        }
    }

    fn with_card<R>(&self, to: PeerId, reply: AfterDurable<R>) -> AfterDurable<(R, Card)> {
        let AfterDurable { value, until } = reply;
        AfterDurable { value: (value, self.card_for(to)), until }
    }

    /// A candidate's request.
    pub(crate) fn answer_request_vote(
        &mut self,
        (mut args, card): (RequestVoteArgs, &Card),
        now: Instant,
    ) -> AfterDurable<(RequestVoteReply, Card)> {
        self.admit(args.candidate_id, &mut args.term, card, now);
        let reply = self.handle_request_vote(&args, now);
        self.with_card(args.candidate_id, reply)
    }

    /// A leader's entries.
    pub(crate) fn answer_append_entries(
        &mut self,
        (mut args, card): (AppendEntriesArgs, &Card),
        now: Instant,
    ) -> AfterDurable<(AppendEntriesReply, Card)> {
        let leader = args.leader_id;
        self.admit_leader(leader, &mut args.term, card, now);
        let reply = self.handle_append_entries(args, now);
        self.with_card(leader, reply)
    }

    /// A piece of a leader's snapshot.
    pub(crate) fn answer_install_snapshot(
        &mut self,
        (mut args, card): (InstallSnapshotArgs, &Card),
        now: Instant,
    ) -> AfterDurable<(InstallSnapshotReply, Card)> {
        let leader = args.leader_id;
        self.admit_leader(leader, &mut args.term, card, now);
        let reply = self.handle_install_snapshot(args, now);
        self.with_card(leader, reply)
    }

    /// A leader's wish to be succeeded.
    pub(crate) fn answer_timeout_now(
        &mut self,
        (mut args, card): (TimeoutNowArgs, &Card),
        now: Instant,
    ) -> AfterDurable<(TimeoutNowReply, Card)> {
        self.admit(args.leader_id, &mut args.term, card, now);
        let reply = self.handle_timeout_now(&args, now);
        self.with_card(args.leader_id, reply)
    }

    /// An answer of `from` came with `card`. False if it is of another cluster, and to be ignored.
    pub(crate) fn hears(&mut self, from: PeerId, card: &Card, now: Instant) -> bool {
        self.learn(from, card, now);
        if self.founding().is_apart_from(card.founding) {
            self.memory.apart = Some((from, card.voters));
            self.wake.members = true;
            return false;
        }
        if !card.met_early {
            self.memory.met_early.remove(&from);
        }
        let before = self.memory.heard.insert(from, card.directory);
        if before != Some(card.directory) {
            self.wake.members = true;
            if before.is_some() {
                self.begin_again_with(from, now);
            }
        }
        if let Some(asking) = &mut self.memory.asking {
            asking.unheard.remove(&from);
            self.wake.election = true;
        }
        true
    }
}
