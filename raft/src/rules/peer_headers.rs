//! The entry points for messages from other peers. Each entry point first processes the message's
//! [`PeerHeader`], to detect lost data directories and peers of other clusters
//! (`storage_identity.rs`). It then passes the message to the ordinary Raft handler.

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
    /// The header for a message to `peer`.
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

    /// Processes the header of a request in `term`.
    ///
    /// If the request comes from another cluster, `term` is set to 0, so that the ordinary handler
    /// refuses the request as stale. The sender learns the real reason from the header of the
    /// reply.
    fn admit(&mut self, from: PeerId, term: &mut Term, header: &PeerHeader, now: Instant) {
        self.learn_from_header(from, header, now);
        if self.bootstrap().is_done() && self.bootstrap().differs_from(header.bootstrap) {
            // Report the sender as a member of another cluster only if its own bootstrap is
            // complete. Otherwise it will abandon that bootstrap when it hears from this cluster's
            // leader.
            if header.bootstrap.is_done() {
                self.identity.foreign_peer = Some((from, header.voters));
            }
            self.wake.members = true;
            *term = 0;
        }
    }

    /// Like [`admit`](Self::admit), for a request that only a leader sends. Also records the last
    /// index on the leader's disk, so that a later rollback of the leader's data directory can be
    /// detected.
    fn admit_leader(&mut self, leader: PeerId, term: &mut Term, header: &PeerHeader, now: Instant) {
        self.admit(leader, term, header, now);
        if !self.drop_log_of_failed_bootstrap(leader, *term, header, now) {
            *term = 0;
        }
        if *term > 0 && !mistake!(ForgetsWhatLeadersHad) {
            let on_leaders_disk = LastAcknowledged {
                storage_id: header.storage_id,
                term: *term,
                index: header.durable_index,
                has_voted: true,
            };
            self.identity.last_acknowledged.entry(leader).or_default().add(on_leaders_disk);
        }
    }

    fn with_header<R>(&self, to: PeerId, reply: AfterDurable<R>) -> AfterDurable<(R, PeerHeader)> {
        let AfterDurable { value, until } = reply;
        AfterDurable { value: (value, self.header_for(to)), until }
    }

    /// Answers a `RequestVote`.
    pub(crate) fn answer_request_vote(
        &mut self,
        (mut args, header): (RequestVoteArgs, &PeerHeader),
        now: Instant,
    ) -> AfterDurable<(RequestVoteReply, PeerHeader)> {
        self.admit(args.candidate_id, &mut args.term, header, now);
        let reply = self.handle_request_vote(&args, now);
        self.with_header(args.candidate_id, reply)
    }

    /// Answers an `AppendEntries`.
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

    /// Answers an `InstallSnapshot`.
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

    /// Answers a `TimeoutNow`.
    pub(crate) fn answer_timeout_now(
        &mut self,
        (mut args, header): (TimeoutNowArgs, &PeerHeader),
        now: Instant,
    ) -> AfterDurable<(TimeoutNowReply, PeerHeader)> {
        self.admit(args.leader_id, &mut args.term, header, now);
        let reply = self.handle_timeout_now(&args, now);
        self.with_header(args.leader_id, reply)
    }

    /// Processes the header of a reply. Returns false if `from` belongs to another cluster; the
    /// caller must then ignore the reply.
    pub(crate) fn accept_reply_header(
        &mut self,
        from: PeerId,
        header: &PeerHeader,
        now: Instant,
    ) -> bool {
        self.learn_from_header(from, header, now);
        if self.bootstrap().is_separate_cluster_from(header.bootstrap) {
            self.identity.foreign_peer = Some((from, header.voters));
            self.wake.members = true;
            return false;
        }

        if !header.met_early {
            self.identity.met_early.remove(&from);
        }

        let previous_id = self.identity.peer_storage_ids.insert(from, header.storage_id);
        if previous_id != Some(header.storage_id) {
            self.wake.members = true;
            if previous_id.is_some() {
                self.reset_progress_of(from, now);
            }
        }

        if let Some(check) = &mut self.identity.rollback_check {
            check.unheard.remove(&from);
            self.wake.election = true;
        }
        true
    }
}
