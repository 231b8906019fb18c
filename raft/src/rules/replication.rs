//! Log replication (section 5.3): both sides of `AppendEntries`, and when an entry is committed (5.4.2).

use std::time::{Duration, Instant};

use oarlock_sync::stages::{self, Stage};

use super::state::progress::{LeaderView, NextMessage};
use super::{Due, Role, Rules, SentAppend, SentChunk};
use crate::message::{AppendEntriesArgs, AppendEntriesReply, AppendOutcome, TimeoutNowArgs};
use crate::mistake;
use crate::mutation::AfterDurable;
use crate::peer_header::PeerHeader;
use crate::types::{Entry, EntryId, Index, PeerId, Snapshot, Term};

/// What a replication thread sends.
#[derive(Debug)]
pub(crate) enum Outgoing {
    Append(AppendEntriesArgs, SentAppend, PeerHeader),
    /// A piece of this snapshot; the thread cuts it out after the lock is gone.
    Chunk(Snapshot, SentChunk, PeerHeader),
    /// To a successor.
    TimeoutNow(TimeoutNowArgs),
}

impl Rules {
    /// The next message for `peer`.
    pub(crate) fn replication_due(&mut self, peer: PeerId, now: Instant) -> Due<Outgoing> {
        let transfer = self.timeout_now_due(peer, now).map(Outgoing::TimeoutNow);
        if matches!(transfer, Due::Now(_)) {
            return transfer;
        }
        let at = self.leader_view(now);
        let Role::Leader { progress } = &mut self.role else { return Due::WhenWoken };
        let Some(follower) = progress.get_mut(&peer) else { return Due::WhenWoken };
        let wanted = match follower.wanted(&at) {
            Due::Now(wanted) => wanted,
            Due::At(deadline) => return transfer.or_at(Some(deadline)),
            Due::WhenWoken => return transfer,
        };
        match wanted {
            NextMessage::Append { probe } => Due::Now(self.append_to(peer, probe, &at)),
            NextMessage::Heartbeat { behind } => {
                Due::Now(self.append_from(peer, behind, Vec::new(), &at))
            }
            NextMessage::BeginSnapshot => self.begin_snapshot_to(peer, &at),
            NextMessage::Chunk => Due::Now(self.chunk_to(peer, now)),
        }
    }

    /// A message for `peer` that any thread may send: it is short, and the follower's log is known
    /// to match.
    pub(crate) fn quick_append(&mut self, peer: PeerId, now: Instant) -> Option<Outgoing> {
        if self.transfers_leadership() {
            return None;
        }
        let at = self.leader_view(now);
        let Role::Leader { progress } = &self.role else { return None };
        let follower = progress.get(&peer).filter(|follower| follower.is_ready(&at))?;
        let sent_last = follower.next_index - 1;
        let is_short = at.last_index - sent_last <= QUICK_ENTRIES_MAX
            && self.log.bytes_between(sent_last, at.last_index) <= QUICK_BYTES_MAX;
        is_short.then(|| self.append_to(peer, false, &at))
    }

    /// When the replication thread has to look for a message to `peer`, unless it is woken.
    pub(crate) fn next_send(&mut self, peer: PeerId, now: Instant) -> Option<Instant> {
        if self.transfers_leadership() {
            return Some(now);
        }
        let at = self.leader_view(now);
        let Role::Leader { progress } = &mut self.role else { return None };
        match progress.get_mut(&peer)?.wanted(&at) {
            Due::Now(_) => Some(now),
            due => due.deadline(),
        }
    }

    /// The follower answered, or nothing came back.
    pub(crate) fn on_append_reply(
        &mut self,
        peer: PeerId,
        term: Term,
        sent: &SentAppend,
        reply: Option<&AppendEntriesReply>,
        now: Instant,
    ) {
        if let Some(AppendEntriesReply { outcome: AppendOutcome::Matched { index }, .. }) = reply {
            self.record_acknowledgement(peer, term, *index, false);
        }
        let knows_more = |reply: &&AppendEntriesReply| reply.term > self.current_term;
        if let Some(reply) = reply.filter(|r| knows_more(r) && !mistake!(IgnoresHigherTerm)) {
            return self.advance_to_term(reply.term, now);
        }
        let at = self.leader_view(now);
        if term != self.current_term && !mistake!(BelievesOldReplies) {
            return;
        }
        let next_index = reply.map(|reply| self.next_index_after(sent.prev, &reply.outcome));
        let is_learner = self.configuration().is_learner(peer);
        let Role::Leader { progress } = &mut self.role else { return };
        let Some(follower) = progress.get_mut(&peer) else { return };
        if let Some(reply) = reply {
            follower.room = Some(reply.has_room);
            // A change of members waits until a majority of the future voters has answered.
            self.wake.members |= !follower.has_answered;
        }
        match reply.map(|reply| reply.outcome) {
            None => follower.on_lost(sent, RETRY_AFTER, &at),
            // A peer of our term cannot think it stale.
            Some(AppendOutcome::StaleTerm) => return,
            Some(AppendOutcome::Matched { index }) => {
                stages::mark(Stage::Replied, index, now);
                follower.on_match(sent, index.min(sent.last_index), now);
                // A learner that is level may vote.
                self.wake.members |= is_learner && follower.match_index == at.last_index;
            }
            Some(AppendOutcome::Conflict { .. }) => {
                let next_index = next_index.unwrap_or(1);
                follower.on_conflict(sent, next_index, now);
                // A learner may begin again with an empty directory; a voter must not.
                if is_learner && sent.prev.index <= follower.match_index {
                    follower.reset(next_index, now);
                }
            }
        }
        self.advance_commit(now);
        self.record_storage_ids(now);
        self.confirm_reads();
        let at = self.leader_view(now);
        if let Role::Leader { progress } = &self.role
            && let Some(follower) = progress.get(&peer)
        {
            self.wake.entries_to_send |= follower.has_news(&at) || self.transfers_leadership();
        }
        self.step_down_if_disk_is_full(now);
    }

    /// The leader's rule: an index is committed when a majority has it on disk *and* it is of the
    /// leader's own term; what is before it is committed with it (Figure 8 shows why).
    pub(super) fn advance_commit(&mut self, now: Instant) {
        let Role::Leader { progress } = &self.role else { return };
        let is_counted_early = mistake!(CountsItselfBeforeSync);
        let own =
            if is_counted_early { self.log.last().index } else { self.mutations.durable_index() };
        let me = self.me;
        let reached = self.configuration().majority_value(|peer| {
            if !self.counts_in_majority(peer) {
                0
            } else if peer == me {
                own
            } else {
                progress.get(&peer).map_or(0, |follower| follower.match_index)
            }
        });
        let of_own_term = self.log.id_at(reached).is_some_and(|id| id.term == self.current_term);
        if reached > self.commit_index && (of_own_term || mistake!(CommitsOlderTerms)) {
            self.wake.members |= !self.has_committed_in_term();
            self.set_commit_index(reached, now);
            stages::mark(Stage::Committed, reached, now);
            crate::trace!(self, "CMIT", "commit={reached}");
            self.reads.set_unknown_indexes(reached);
            self.on_commit_for_membership(now);
        }
    }

    /// A leader's entries, or its heartbeat (Figure 2, `AppendEntries`, receiver).
    pub(crate) fn handle_append_entries(
        &mut self,
        args: AppendEntriesArgs,
        now: Instant,
    ) -> AfterDurable<AppendEntriesReply> {
        let before = self.mutations.last_log;
        let mut outcome = if args.term < self.current_term {
            if mistake!(StaleAppendResetsTimer) && !self.is_leader() {
                self.postpone_election(now);
            }
            AppendOutcome::StaleTerm
        } else if self.detect_contradiction(&args) {
            AppendOutcome::StaleTerm
        } else {
            self.follow(args.term, args.leader_id, now);
            self.append_from_leader(args, now)
        };
        let is_log_changed = self.mutations.last_log != before;
        if let AppendOutcome::Matched { index } = &mut outcome
            && !is_log_changed
        {
            *index = self.mutations.durable_index().min(*index);
        }
        let (term, has_room) = (self.current_term, self.space.has_room());
        let reply = AppendEntriesReply { term, outcome, has_room };
        if is_log_changed && !mistake!(RepliesBeforeSync) {
            return self.mutations.after_durable(reply);
        }
        // A heartbeat, or entries that came before, are answered at once, for what is on disk already: a slow disk must not
        // look like a dead peer to the leader, nor hold up its reads.
        self.mutations.after_hard_state(reply)
    }

    /// Whether another peer leads the term that this one leads: then this one stops.
    pub(super) fn detect_second_leader(&mut self, term: Term, leader: PeerId) -> bool {
        let are_two = term == self.current_term && self.is_leader();
        if are_two {
            self.stop_for_contradiction(format!(
                "node {leader} leads term {term}, and so does this one"
            ));
        }
        are_two
    }

    /// Whether a leader's message says what cannot be true, if what is committed here is: then this peer stops.
    fn detect_contradiction(&mut self, args: &AppendEntriesArgs) -> bool {
        let AppendEntriesArgs { term, leader_id, .. } = *args;
        if self.detect_second_leader(term, leader_id) {
            return true;
        }
        let is_committed =
            |id: EntryId| id.index <= self.commit_index && id.index > self.log.base().index;
        let conflict = args.entries.iter().find(|e| is_committed(e.id) && !self.log.holds(e.id));
        if let Some(id) = conflict.map(|entry| entry.id) {
            let here = self.log.id_at(id.index).unwrap_or_default();
            self.stop_for_contradiction(format!(
                "entry {here} is committed, and node {leader_id}, which leads, has {id} there"
            ));
        }
        self.contradiction().is_some()
    }

    /// A message of a leader of `term`, which is not behind ours: we follow it.
    pub(super) fn follow(&mut self, term: Term, leader: PeerId, now: Instant) {
        if term > self.current_term {
            self.advance_to_term(term, now);
        }
        self.become_follower(Some(leader), now);
        self.election_timer.heard_from_leader = Some(now);
        self.postpone_election(now);
    }

    fn append_from_leader(&mut self, args: AppendEntriesArgs, now: Instant) -> AppendOutcome {
        let AppendEntriesArgs { prev_log, mut entries, leader_commit, .. } = args;
        let base = self.log.base();
        let matched = prev_log.index + entries.len() as Index;
        let index_only = mistake!(ChecksIndexOnly) && self.log.id_at(prev_log.index).is_some();
        if prev_log.index >= base.index && !self.log.holds(prev_log) && !index_only {
            return self.conflict_at(prev_log.index);
        }
        // What the snapshot covers is committed, so it is the same here and there.
        entries.retain(|entry| entry.id.index > base.index);
        self.append_new(entries, now);
        let vouched_for =
            if mistake!(CommitsBeyondMatch) { self.log.last().index } else { matched };
        self.set_commit_index(leader_commit.min(vouched_for).max(self.commit_index), now);
        self.commit_read_index(now);
        AppendOutcome::Matched { index: matched }
    }

    /// Appends what is not there yet, and truncates what conflicts (Figure 2, steps 3 and 4). A
    /// message that says nothing new changes nothing: it may be an old one.
    fn append_new(&mut self, mut entries: Vec<Entry>, now: Instant) {
        let mut held = entries.iter().take_while(|entry| self.log.holds(entry.id)).count();
        if mistake!(TruncatesOnOldAppend) && held > 0 && held == entries.len() {
            let uncommitted = |entry: &Entry| entry.id.index > self.commit_index;
            held -= usize::from(entries.last().is_some_and(uncommitted));
        }
        let new = entries.split_off(held);
        let Some(first) = new.first().map(|entry| entry.id.index) else { return };
        let mut reconfigured = false;
        if first <= self.log.last().index {
            reconfigured |= self.truncate_from(first);
        }
        for entry in &new {
            self.log.append(entry.clone());
            let appended = self.configurations.appended(entry);
            reconfigured |= appended.expect("checked where messages come in");
        }
        self.mutations.append(new);
        stages::mark(Stage::Received, self.log.last().index, now);
        if reconfigured {
            self.configuration_changed(now);
        }
        self.wake.log_writer = true;
    }

    /// Drops the entries from `first` on. Returns whether that changed the configuration in force.
    pub(super) fn truncate_from(&mut self, first: Index) -> bool {
        assert!(first > self.commit_index, "truncate {first}, commit {}", self.commit_index);
        crate::trace!(self, "REPL", "truncates from {first}, last={}", self.log.last());
        self.log.truncate_from(first);
        self.mutations.truncate_from(first);
        self.configurations.truncated_from(first)
    }

    fn conflict_at(&self, index: Index) -> AppendOutcome {
        let term = self.log.id_at(index).map(|id| id.term);
        let behind = self.log.last().index + 1;
        let first_index = term.map_or(behind, |_| self.log.first_index_of_term_at(index));
        AppendOutcome::Conflict { term, first_index }
    }

    /// Where to try next after a conflict at `prev` (section 5.3), which skips a term a round: the
    /// follower's run of the conflicting term begins at its hint, and the logs can only meet behind
    /// our last entry, before `prev`, that is of this term or an older one.
    fn next_index_after(&self, prev: EntryId, outcome: &AppendOutcome) -> Index {
        let AppendOutcome::Conflict { term, first_index } = *outcome else { return 1 };
        let next_index = match term {
            Some(term) => {
                let ours = self.log.last_index_up_to_term(term).min(prev.index.saturating_sub(1));
                let same_term = self.log.id_at(ours).is_some_and(|id| id.term == term);
                if same_term { ours + 1 } else { first_index.min(ours + 1) }
            }
            None => first_index,
        };
        let next_index = if mistake!(BacksUpOneByOne) { prev.index } else { next_index };
        // Before `prev` at any rate: so every conflict brings the search nearer to its end.
        next_index.clamp(1, prev.index.max(1))
    }

    fn append_to(&mut self, peer: PeerId, probe: bool, at: &LeaderView) -> Outgoing {
        let behind = self.progress_of(peer).next_index - 1;
        let bytes_max =
            if probe { self.options.probe_bytes_max } else { self.options.append_bytes_max };
        let mut entries = self.log.slice(behind + 1, self.options.append_entries_max, bytes_max);
        if probe && entries.first().is_some_and(|entry| entry.data.len() > bytes_max) {
            // Too much to send again and again to a follower that may not be there.
            entries.clear();
        }
        let follower = self.progress_of(peer);
        if (!probe && follower.is_window_full(at)) || follower.is_held_back(at) {
            // Only a heartbeat: the entries wait for replies, or for room.
            entries.clear();
        }
        self.append_from(peer, behind, entries, at)
    }

    /// A message with `entries`, which follow the one at `behind`. Our log must still reach back to it.
    fn append_from(
        &mut self,
        peer: PeerId,
        behind: Index,
        entries: Vec<Entry>,
        at: &LeaderView,
    ) -> Outgoing {
        let prev_log = self.log.id_at(behind).expect("the log reaches back to it");
        let sent = self.progress_of(peer).on_send(prev_log, &entries, at);
        if sent.with_entries {
            stages::mark(Stage::Sent, sent.last_index, at.now);
        }
        self.reads.has_started = true;
        let args = AppendEntriesArgs {
            term: self.current_term,
            leader_id: self.me,
            prev_log,
            leader_commit: self.commit_index,
            entries,
        };
        Outgoing::Append(args, sent, self.header_for(peer))
    }

    pub(super) fn leader_view(&self, now: Instant) -> LeaderView {
        LeaderView {
            now,
            base: self.log.base(),
            last_index: self.log.last().index,
            taken_index: self.group_commit.taken_index,
            gathers: self.group_commit.gathers(),
            held_until: self.group_commit.held_until(),
            commit_index: self.commit_index,
            read_round: self.reads.latest_round,
            round_after: self.reads.round_after(now),
            heartbeat_interval: self.options.heartbeat_interval,
            commit_news_delay: self.options.commit_news_delay.min(self.options.heartbeat_interval),
            patience: self.election_timeout_min(),
            in_flight_max: self.options.in_flight_max,
            in_flight_bytes_max: self.options.in_flight_bytes_max,
            sent_without_room: self.sent_without_room(),
        }
    }

    pub(super) fn progress_of(&mut self, peer: PeerId) -> &mut super::Progress {
        match &mut self.role {
            Role::Leader { progress } => progress.get_mut(&peer).expect("asked for a follower"),
            _ => panic!("only a leader has followers"),
        }
    }
}

/// How soon a message is sent again when the first one is lost: well below any time-out, and far
/// from a busy loop.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// A message with more entries than these is left to the replication thread.
const QUICK_ENTRIES_MAX: Index = 256;
/// The same for their bytes.
const QUICK_BYTES_MAX: u64 = 64 << 10;
