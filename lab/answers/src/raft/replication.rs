//! Log replication (2B; sections 5.3 and 5.4.2): first the leader's side, then the follower's.

use std::time::Duration;

use oarlock_lab::rt::{self, Instant};
use oarlock_lab::{Index, Role, Term, trace};

use super::log::Entry;
use super::messages::{AppendEntries, AppendEntriesReply, InstallSnapshot};
use super::state::State;

/// The labs allow ten heartbeats a second.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// What a leader sends to a follower.
pub(super) enum Message {
    Entries(AppendEntries),
    Snapshot(InstallSnapshot),
}

impl State {
    pub(super) fn start(&mut self, command: Vec<u8>) -> Option<(Index, Term)> {
        if self.role != Role::Leader {
            return None;
        }
        self.log.push(Entry { term: self.current_term, command });
        self.persist();
        Some((self.log.last_index(), self.current_term))
    }

    pub(super) fn is_send_due(&self, peer: usize) -> bool {
        let progress = &self.progress[peer];
        let has_news = progress.next_index <= self.log.last_index() && !progress.is_awaited;
        self.role == Role::Leader && (has_news || rt::now() >= progress.heartbeat_at)
    }

    /// When the next heartbeat is due; `None` if this peer does not lead.
    pub(super) fn next_heartbeat(&self) -> Option<Instant> {
        let earliest = self.others().map(|peer| self.progress[peer].heartbeat_at).min();
        earliest.filter(|_| self.role == Role::Leader)
    }

    /// The message for `peer`, if one is due. A heartbeat is an ordinary message: it carries
    /// everything that the peer lacks, and so also resends what the network has lost.
    pub(super) fn take_message(&mut self, peer: usize) -> Option<Message> {
        if !self.is_send_due(peer) {
            return None;
        }
        let progress = &mut self.progress[peer];
        progress.is_awaited = true;
        progress.heartbeat_at = rt::now() + HEARTBEAT;

        let prev_log_index = progress.next_index - 1;
        let Some(prev_log_term) = self.log.term_at(prev_log_index) else {
            return Some(Message::Snapshot(InstallSnapshot {
                term: self.current_term,
                last_included_index: self.log.base_index,
                last_included_term: self.log.base_term,
                data: self.persister.snapshot(),
            }));
        };
        Some(Message::Entries(AppendEntries {
            term: self.current_term,
            prev_log_index,
            prev_log_term,
            entries: self.log.from(prev_log_index + 1).to_vec(),
            leader_commit: self.commit_index,
        }))
    }

    pub(super) fn on_append_reply(
        &mut self,
        peer: usize,
        args: &AppendEntries,
        reply: &AppendEntriesReply,
    ) {
        if !self.accept_reply(Role::Leader, args.term, reply.term) {
            return;
        }
        if reply.success {
            // Compute the match index from the request. The end of the log would be wrong, because
            // the log may have grown since the request was sent.
            return self.note_match(peer, args.prev_log_index + args.entries.len() as Index);
        }
        // A delayed rejection must not move the next index below what is known to match.
        let progress = &mut self.progress[peer];
        progress.next_index = reply.try_from.clamp(progress.match_index + 1, progress.next_index);
        progress.is_awaited = false;
    }

    /// Notes that the log of `peer` equals this one up to `index`, and commits what a majority has.
    pub(super) fn note_match(&mut self, peer: usize, index: Index) {
        let progress = &mut self.progress[peer];
        progress.match_index = progress.match_index.max(index);
        progress.next_index = progress.next_index.max(index + 1);
        progress.is_awaited = false;

        let mut matches: Vec<Index> =
            self.others().map(|peer| self.progress[peer].match_index).collect();
        matches.push(self.log.last_index());
        matches.sort_unstable();
        let by_majority = matches[matches.len() - self.majority()];

        // An entry of an earlier term could still be overwritten (Figure 8). It is committed
        // together with a later entry of this term.
        let is_of_own_term = self.log.term_at(by_majority) == Some(self.current_term);
        if by_majority > self.commit_index && is_of_own_term {
            self.commit_index = by_majority;
            trace!("CMIT", "S{} T{} commit={by_majority}", self.me, self.current_term);
        }
    }

    pub(super) fn append_entries(&mut self, args: AppendEntries) -> AppendEntriesReply {
        let is_current = self.accept_leader(args.term);
        let term = self.current_term;
        let prev = args.prev_log_index;
        // The entries in the snapshot are committed, so they match those of any leader.
        let matches =
            prev < self.log.base_index || self.log.term_at(prev) == Some(args.prev_log_term);
        if !is_current || !matches {
            return AppendEntriesReply { term, success: false, try_from: self.first_to_try(prev) };
        }

        let last_new = prev + args.entries.len() as Index;
        let mut has_changed = false;
        for (index, entry) in (prev + 1..).zip(args.entries) {
            // Truncate only at a conflict. This request may be a delayed one, and must not remove
            // entries that a newer request has appended.
            if index > self.log.base_index && self.log.term_at(index) != Some(entry.term) {
                self.log.truncate(index);
                self.log.push(entry);
                has_changed = true;
            }
        }
        if has_changed {
            self.persist();
        }

        // Entries after `last_new` have not been compared with the leader's.
        self.commit_index = self.commit_index.max(args.leader_commit.min(last_new));
        AppendEntriesReply { term, success: true, try_from: last_new + 1 }
    }

    /// The index from which the leader should resend, if its log differs from this one at `prev`.
    /// The result skips back over all entries of the conflicting term, so that the leader does not
    /// need one round trip for each entry.
    fn first_to_try(&self, prev: Index) -> Index {
        let Some(conflict) = self.log.term_at(prev) else { return self.log.last_index() + 1 };
        let is_of_conflict = |&index: &Index| self.log.term_at(index) == Some(conflict);
        (self.log.base_index + 1..=prev).rev().take_while(is_of_conflict).last().unwrap_or(prev)
    }
}
