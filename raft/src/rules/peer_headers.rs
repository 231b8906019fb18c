//! Messages with the card of their sender ([`PeerHeader`]): what it says of directories and clusters is learned first.
//! `storage_identity.rs` says why.

use std::time::Instant;

use super::Rules;
use crate::message::{
    AppendEntriesArgs, AppendEntriesReply, InstallSnapshotArgs, InstallSnapshotReply,
    RequestVoteArgs, RequestVoteReply, TimeoutNowArgs, TimeoutNowReply,
};
use crate::mistake;
use crate::mutation::AfterDurable;
use crate::peer_header::{LastAcknowledged, PeerHeader, VoterSet};
use crate::types::{PeerId, Term};

impl Rules {
    /// What a message to `peer` says beside its contents.
    pub(crate) fn header_for(&self, peer: PeerId) -> PeerHeader {
        PeerHeader {
            storage_id: self.identity.storage_id,
            bootstrap: self.configuration().bootstrap(),
            voters: VoterSet::of(self.configuration()),
            receiver: self.identity.last_acknowledged.get(&peer).copied().unwrap_or_default(),
            met_early: self.identity.met_early.contains_key(&peer),
            durable_index: self.mutations.durable_index(),
        }
    }

    /// Takes in the card of a request in `term`. What a peer of another cluster sends has no effect, as if it were of the
    /// first term; the card of the answer tells it why.
    fn admit(&mut self, from: PeerId, term: &mut Term, header: &PeerHeader, now: Instant) {
        self.learn_from_header(from, header, now);
        if self.bootstrap().is_done() && self.bootstrap().differs_from(header.bootstrap) {
            self.identity.apart = Some((from, header.voters));
            self.wake.members = true;
            *term = 0;
        }
    }

    /// [`admit`](Self::admit), for a leader's request.
    fn admit_leader(&mut self, leader: PeerId, term: &mut Term, header: &PeerHeader, now: Instant) {
        self.admit(leader, term, header, now);
        self.drop_log_of_failed_bootstrap(*term, header, now);
        if *term > 0 && !mistake!(ForgetsWhatLeadersHad) {
            let (storage_id, index) = (header.storage_id, header.durable_index);
            let said = LastAcknowledged { storage_id, term: *term, index, has_voted: true };
            self.identity.last_acknowledged.entry(leader).or_default().add(said);
        }
    }

    fn with_header<R>(&self, to: PeerId, reply: AfterDurable<R>) -> AfterDurable<(R, PeerHeader)> {
        let AfterDurable { value, until } = reply;
        AfterDurable { value: (value, self.header_for(to)), until }
    }

    /// A candidate's request.
    pub(crate) fn answer_request_vote(
        &mut self,
        (mut args, header): (RequestVoteArgs, &PeerHeader),
        now: Instant,
    ) -> AfterDurable<(RequestVoteReply, PeerHeader)> {
        self.admit(args.candidate_id, &mut args.term, header, now);
        let reply = self.handle_request_vote(&args, now);
        self.with_header(args.candidate_id, reply)
    }

    /// A leader's entries.
    pub(crate) fn answer_append_entries(
        &mut self,
        (mut args, header): (AppendEntriesArgs, &PeerHeader),
        now: Instant,
    ) -> AfterDurable<(AppendEntriesReply, PeerHeader)> {
        let leader = args.leader_id;
        self.admit_leader(leader, &mut args.term, header, now);
        let reply = self.handle_append_entries(args, now);
        self.with_header(leader, reply)
    }

    /// A piece of a leader's snapshot.
    pub(crate) fn answer_install_snapshot(
        &mut self,
        (mut args, header): (InstallSnapshotArgs, &PeerHeader),
        now: Instant,
    ) -> AfterDurable<(InstallSnapshotReply, PeerHeader)> {
        let leader = args.leader_id;
        self.admit_leader(leader, &mut args.term, header, now);
        let reply = self.handle_install_snapshot(args, now);
        self.with_header(leader, reply)
    }

    /// A leader's wish to be succeeded.
    pub(crate) fn answer_timeout_now(
        &mut self,
        (mut args, header): (TimeoutNowArgs, &PeerHeader),
        now: Instant,
    ) -> AfterDurable<(TimeoutNowReply, PeerHeader)> {
        self.admit(args.leader_id, &mut args.term, header, now);
        let reply = self.handle_timeout_now(&args, now);
        self.with_header(args.leader_id, reply)
    }

    /// An answer of `from` came with `header`. False if it is of another cluster, and to be ignored.
    pub(crate) fn accept_reply_header(
        &mut self,
        from: PeerId,
        header: &PeerHeader,
        now: Instant,
    ) -> bool {
        self.learn_from_header(from, header, now);
        if self.bootstrap().is_apart_from(header.bootstrap) {
            self.identity.apart = Some((from, header.voters));
            self.wake.members = true;
            return false;
        }
        if !header.met_early {
            self.identity.met_early.remove(&from);
        }
        let before = self.identity.heard.insert(from, header.storage_id);
        if before != Some(header.storage_id) {
            self.wake.members = true;
            if before.is_some() {
                self.reset_progress_of(from, now);
            }
        }
        if let Some(asking) = &mut self.identity.rollback_check {
            asking.unheard.remove(&from);
            self.wake.election = true;
        }
        true
    }
}
