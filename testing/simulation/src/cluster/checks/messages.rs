//! The checks of each request and reply between peers: when it is sent, and after it is handled.

use std::time::Instant;

use oarlock_raft::simulation::{Peer, Reply, ReplyResult, ReplySummary, Request, RequestSummary};
use oarlock_raft::{EntryId, Index, PeerId, RoleName, Term};

use crate::cluster::event::RaftCall;
use crate::cluster::state::node::IncomingCall;
use crate::cluster::state::store::Store;
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;

/// A callee's state before it handles a request.
pub(crate) struct BeforeRequest {
    role: RoleName,
    term: Term,
    election_deadline: Instant,
    is_checking_rollback: bool,
}

impl BeforeRequest {
    pub(crate) fn of(callee: &Peer<Store>) -> Self {
        Self {
            role: callee.role(),
            term: callee.current_term(),
            election_deadline: callee.election_deadline(),
            is_checking_rollback: callee.is_checking_rollback(),
        }
    }
}

/// A caller's state before it handles a reply.
pub(crate) struct BeforeReply {
    term: Term,
    is_leader: bool,
    /// The term in which the request was sent; `None` for a vote request.
    request_term: Option<Term>,
    /// If the caller is the leader: its match index for the callee, and the time of the callee's last reply.
    progress: Option<(Index, Instant)>,
}

impl BeforeReply {
    pub(crate) fn of(caller: &Peer<Store>, call: &RaftCall) -> Self {
        Self {
            term: caller.current_term(),
            is_leader: caller.is_leader(),
            request_term: caller.sent_in_term(call.number),
            progress: caller.progress(call.callee),
        }
    }
}

impl Cluster {
    /// Checks that the sender's term, and a candidate's own vote, are on its disk.
    pub(crate) fn check_request_sent(&mut self, from: PeerId, to: PeerId, request: &Request) {
        self.engine.count(Counter::Messages);
        let on_disk = self.nodes[from].disk.witness.lock().acknowledged.hard_state;

        let mut term = request.term();
        match request.summary() {
            // A pre-vote names the term after the sender's own.
            RequestSummary::Vote { pre_vote: true, .. } => term -= 1,
            RequestSummary::Vote { pre_vote: false, .. } => {
                let is_durable = on_disk.current_term > term || on_disk.voted_for == Some(from.0);
                self.engine.require(Invariant::VoteDurableBeforeSent, is_durable, || {
                    format!("S{from} campaigns in T{term}, but its disk has {on_disk:?}")
                });
                self.terms.check_vote(from, term, from, &mut self.engine.checks);
            }
            RequestSummary::Append { count, .. } => {
                self.engine.counters.add(Counter::EntriesSent, count);
                self.nodes[to].entries_sent_here += count;
            }
            RequestSummary::SnapshotChunk { .. } | RequestSummary::TimeoutNow => {}
        }
        self.check_term_sent(from, term);
    }

    fn check_term_sent(&mut self, id: PeerId, term: Term) {
        let node = &mut self.nodes[id];
        let term_on_disk = node.disk.witness.lock().acknowledged.hard_state.current_term;
        self.engine.require(Invariant::VoteDurableBeforeSent, term_on_disk >= term, || {
            format!("S{id} sends T{term}, but its disk is in T{term_on_disk}")
        });
        node.highest_sent_term = node.highest_sent_term.max(term);
    }

    /// Checks the callee's term and election timer after it has handled a request. Returns whether the request was a
    /// vote request that has reset the timer. Such a reset is correct only if the vote is granted, which is checked
    /// when the reply is sent.
    pub(crate) fn check_request_handled(
        &mut self,
        call: &RaftCall,
        before: &BeforeRequest,
    ) -> bool {
        let from = call.caller.node;
        let to = call.callee;
        let term = call.request.term();
        let summary = call.request.summary();
        let text = format_args!("S{from} → S{to} T{term} {summary:?}");
        self.engine.record("RECV", &[from.0, to.0, term, request_number(summary)], text);

        let peer = &self.nodes[to].running().peer;
        let is_from_leader = !matches!(summary, RequestSummary::Vote { .. });
        if is_from_leader {
            self.engine.require(Invariant::TermsAreHeeded, peer.current_term() >= term, || {
                format!("S{to} stays in T{} although S{from} leads T{term}", peer.current_term())
            });
        }

        // Skip the timer check if the peer had another reason to set a new election deadline. Those reasons are a new
        // term, a new role, the end of its startup check for a rolled-back disk, and an expired timer. After a process
        // pause, the last two can happen in the same step as the request.
        let is_unchanged = peer.current_term() == before.term
            && peer.role() == before.role
            && peer.is_checking_rollback() == before.is_checking_rollback;
        let was_expired = before.election_deadline <= self.engine.now;
        if !is_unchanged || was_expired || before.role == RoleName::Leader {
            return false;
        }
        let was_reset = peer.election_deadline() > before.election_deadline;
        let is_vote = matches!(summary, RequestSummary::Vote { pre_vote: false, .. });
        let may_reset = is_vote || (is_from_leader && term >= before.term);
        self.engine.require(Invariant::TimersAreHeeded, may_reset || !was_reset, || {
            format!("S{to} in T{} resets its timer for {summary:?} of T{term}", before.term)
        });
        was_reset && is_vote
    }

    /// Checks that every term, vote and entry that a reply confirms is on the sender's disk.
    pub(crate) fn check_reply_sent(&mut self, incoming: &IncomingCall, reply: &Reply) {
        let id = incoming.call.callee;
        let request = &incoming.call.request;
        let ReplySummary { term, result } = reply.summary();
        self.check_term_sent(id, term);

        let node = &mut self.nodes[id];
        let witness = node.disk.witness.lock();
        let disk = &witness.acknowledged;
        let checks = &mut self.engine.checks;
        // Acknowledged entries must be on disk only if the disk is not yet in a later term than the reply. Otherwise
        // the leader of that later term may have truncated them before they were written. That is possible only if no
        // majority had the entries, so the reply is as harmless as one that was delayed in the network.
        let is_disk_in_term = disk.hard_state.current_term <= term;

        match (request.summary(), result) {
            (RequestSummary::Vote { pre_vote: false, candidate, .. }, ReplyResult::VoteGranted) => {
                let on_disk = disk.hard_state;
                let term = request.term();
                let is_durable =
                    on_disk.current_term > term || on_disk.voted_for == Some(candidate.0);
                checks.require(Invariant::VoteDurableBeforeSent, is_durable, || {
                    format!("S{id} votes for S{candidate} in T{term}, but its disk has {on_disk:?}")
                });
                self.terms.check_vote(id, term, candidate, checks);
            }
            (_, ReplyResult::VoteRefused) => {
                checks.require(Invariant::TimersAreHeeded, !incoming.vote_reset_timer, || {
                    format!("S{id} refuses a vote but resets its election timer")
                });
            }
            (_, ReplyResult::Matched(index)) if is_disk_in_term => {
                let entry = request.id_at(index);
                let last = disk.last();
                let is_durable = entry.map_or(last.index >= index, |entry| disk.covers(entry));
                checks.require(Invariant::AppendDurableBeforeReply, is_durable, || {
                    format!("S{id} acknowledges {index} ({entry:?}), but its disk ends at {last}")
                });

                let is_newest = node.last_acknowledged.is_none_or(|(old_term, old_entry)| {
                    old_term < request.term() || old_entry.index < index
                });
                if is_newest && let Some(entry) = entry {
                    node.last_acknowledged = Some((request.term(), entry));
                }
            }
            (RequestSummary::SnapshotChunk { last_included, .. }, ReplyResult::Installed)
                if is_disk_in_term =>
            {
                let last = disk.last();
                let is_durable = last.index >= last_included.index;
                checks.require(Invariant::AppendDurableBeforeReply, is_durable, || {
                    format!("S{id} has installed {last_included}, but its disk ends at {last}")
                });
            }
            _ => {}
        }
    }

    /// Checks the caller's term, and a leader's view of the callee, after a reply.
    pub(crate) fn check_reply_handled(
        &mut self,
        call: &RaftCall,
        reply: &Reply,
        before: &BeforeReply,
    ) {
        let from = call.callee;
        let to = call.caller.node;
        let ReplySummary { term: reply_term, result } = reply.summary();
        let text = format_args!("S{to} ← S{from} T{reply_term} {result:?}");
        self.engine.record("BACK", &[from.0, to.0, reply_term, result_number(result)], text);

        let peer = &self.nodes[to].running().peer;
        let term = peer.current_term();
        // A peer that learns of its removal stops, whatever its term.
        let has_adopted_term = term >= reply_term || peer.is_removed();
        self.engine.require(Invariant::TermsAreHeeded, has_adopted_term, || {
            format!("S{to} stays in T{term} although S{from} replies in T{reply_term}")
        });
        if !peer.is_leader() {
            return;
        }

        if before.is_leader && before.request_term.is_some_and(|sent| sent < before.term) {
            // A reply from an older term must not change the leader's view of the follower, with one exception: any
            // reply can reveal that the follower has lost its data.
            let progress = peer.progress(from);
            let was_reset = progress.is_some_and(|(match_index, _)| match_index == 0);
            let is_ignored = progress == before.progress || was_reset;
            self.engine.require(Invariant::OldRepliesIgnored, is_ignored, || {
                format!("S{to} in T{term} acts on a reply of S{from} to a request of an older term")
            });
        }
        if before.request_term == Some(term) {
            self.check_match_index(to, from);
            self.record_follower_reply(call, term, result);
        }
    }

    fn check_match_index(&mut self, leader: PeerId, follower: PeerId) {
        let peer = self.peer(leader);
        let Some((match_index @ 1.., _)) = peer.progress(follower) else { return };
        let Some(entry) = peer.id_at(match_index).or_else(|| self.logs.committed_at(match_index))
        else {
            return;
        };

        let disk = &self.nodes[follower].disk;
        let follower_term = disk.witness.lock().acknowledged.hard_state.current_term;
        // The leader of a later term may have overwritten the entry.
        let is_true = follower_term > peer.current_term() || disk.has_acknowledged(entry);
        self.engine.require(Invariant::MatchIsTrue, is_true, || {
            let found = disk.witness.lock().acknowledged.id_at(match_index);
            format!("S{leader} believes that S{follower} holds {entry}, but its disk has {found:?}")
        });
    }

    /// Records a follower's reply to a request that the leader sent in its current `term`.
    fn record_follower_reply(&mut self, call: &RaftCall, term: Term, result: ReplyResult) {
        let leader = call.caller.node;
        let follower = call.callee;
        let record = self.nodes[leader].running().leader_record.as_mut();
        let Some(record) = record.filter(|record| record.term == term) else { return };
        record.last_heard.insert(follower, self.engine.now);

        let (RequestSummary::Append { prev, .. }, ReplyResult::Conflict) =
            (call.request.summary(), result)
        else {
            record.conflicts.remove(&follower);
            return;
        };
        // Count the leader's attempts (probes) to find where the follower's log matches its own. Pipelined requests are
        // all rejected when the first one is, so only a rejection at a lower index counts as a new attempt.
        let probes = record.conflicts.entry(follower).or_default();
        if probes.last().is_none_or(|last| prev.index < last.index) {
            probes.push(prev);
        }
        let probe_count = probes.len();
        self.check_probe_count(leader, follower, probe_count, prev);
    }

    fn check_probe_count(&mut self, leader: PeerId, follower: PeerId, count: usize, last: EntryId) {
        /// A leader should need about one attempt per term to find where a follower's log matches. This many additional
        /// attempts are allowed, because messages are lost and reordered.
        const SPARE_PROBES: usize = 4;

        let terms_in_log = |id: PeerId| {
            self.nodes[id].process.as_ref().map_or(0, |process| process.log_mirror.term_count())
        };
        let count_max = SPARE_PROBES + 2 * (terms_in_log(leader) + terms_in_log(follower));
        self.engine.require(Invariant::ConflictsAreShort, count <= count_max, || {
            format!("S{leader} has probed the log of S{follower} {count} times, last at {last}")
        });
    }
}

/// Packs a request into one number for the trace's fingerprint.
fn request_number(summary: RequestSummary) -> u64 {
    match summary {
        RequestSummary::Vote { pre_vote, candidate, last } => {
            last.index << 20 | candidate.0 << 1 | u64::from(pre_vote)
        }
        RequestSummary::Append { prev, count, commit } => prev.index << 32 | commit << 8 | count,
        RequestSummary::SnapshotChunk { last_included, offset } => {
            last_included.index << 32 | offset
        }
        RequestSummary::TimeoutNow => 1,
    }
}

/// Packs the result of a request into one number for the trace's fingerprint.
fn result_number(result: ReplyResult) -> u64 {
    match result {
        ReplyResult::VoteGranted => 1,
        ReplyResult::VoteRefused => 2,
        ReplyResult::Conflict => 3,
        ReplyResult::StaleTerm => 4,
        ReplyResult::Installed => 5,
        ReplyResult::Matched(index) => index << 4 | 6,
        ReplyResult::WantsOffset(offset) => offset << 4 | 7,
        ReplyResult::TimeoutNowReceived => 8,
    }
}
