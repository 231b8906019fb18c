//! Linearizable reads with the ReadIndex protocol (dissertation 6.4). A read appends nothing to the
//! log.
//!
//! A read must see every write that was acknowledged before it began. Reading the leader's state is
//! not enough, because the leader may have been replaced without knowing it. So a read takes three
//! steps:
//!
//! 1. The leader records its commit index as the *read index*. A new leader first has to commit an
//!    entry of its own term. It has all committed entries, but until then its commit index may be
//!    lower than that of its predecessor.
//! 2. The leader sends a *round* of `AppendEntries` messages. If a majority replies in the leader's
//!    term, no later leader had been elected when the read began. All reads that begin before the
//!    round's first message is sent share that round. A read must not join a round that is already
//!    in flight, because those replies may have been sent before the read began.
//! 3. The read is served from a state that has applied the read index.
//!
//! There are no leader leases. A lease would avoid the round of messages, but it is only as safe as
//! the clocks, and a paused virtual machine can outlive its lease without noticing.
//!
//! Each round goes to all followers. Asking only a majority would save messages, but would need a
//! timer to ask the other followers when a reply is late. With such a timer, a single client on two
//! cores reached only 80 % of the read rate.
//!
//! # Follower reads
//!
//! Step 3 can run on a follower that has asked the leader for a read index. The read index comes
//! with the term of its entry. If the follower's log has an entry with that index and term, the
//! follower knows that the entry is committed, and need not wait for the leader's next commit
//! index.
//!
//! # Short reads
//!
//! Waking the applier can cost more than the read itself. So the caller's thread may read the
//! leader's state first, and have the result confirmed afterwards ([`Rules::begin_confirmation`]).
//! That is equally safe, provided that the state included the read index, and that the result is
//! withheld until a later round has succeeded.
//!
//! # Overdue entries
//!
//! A leader can confirm reads and yet be unable to commit, for example when its only responsive
//! follower is waiting for a snapshot. A client whose write has timed out would then read the old
//! value, and see the write take effect much later. That is linearizable, but surprising. A service
//! can therefore ask which entries are *overdue*, that is, still uncommitted after a given time,
//! and delay the reads that they may affect.

use std::time::{Duration, Instant};

use super::state::uncommitted::OverdueRule;
use super::{ReadNumber, Role, Rules};
use crate::error::SubmitError;
use crate::mistake;
use crate::types::{Entry, EntryId, Index, Term};

/// Identifies a round of messages by which the leader confirms its leadership. The result of a
/// short read, one that ran on the caller's thread, is withheld until this round has succeeded.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Confirmation {
    term: Term,
    round: u64,
}

impl Rules {
    /// Begins to confirm a result that was just read from the state at index `applied`. Returns
    /// `None` if this peer cannot serve reads as the leader, or if that state does not include the
    /// read index.
    pub(crate) fn begin_confirmation(
        &mut self,
        applied: Index,
        now: Instant,
    ) -> Option<Confirmation> {
        let needed = self.read_index()?.index;
        if !self.is_known_leader() || self.is_quarantined() || applied < needed {
            return None;
        }
        let round = self.reads.next_round(now + self.options.linger);
        self.wake.entries_to_send = true;
        self.confirm_reads();
        Some(Confirmation { term: self.current_term, round })
    }

    /// Whether `confirmation` has succeeded; `None` while it is under way.
    pub(crate) fn is_confirmed(&self, confirmation: Confirmation) -> Option<bool> {
        if confirmation.term != self.current_term || !self.is_leader() {
            return Some(false);
        }
        (confirmation.round <= self.reads.confirmed_round || mistake!(ReadsWithoutRound))
            .then_some(true)
    }

    /// Begins a read at the leader. Returns `None` if this peer does not lead, or is in quarantine.
    pub(crate) fn begin_read(&mut self, now: Instant) -> Option<ReadNumber> {
        if !self.is_known_leader() || self.is_quarantined() {
            return None;
        }
        let is_index_known = self.has_committed_in_term() || mistake!(ReadsBeforeOwnCommit);
        let index = is_index_known.then_some(self.commit_index);
        let number = self.reads.join_round(index, now + self.options.linger);
        self.wake.entries_to_send = true;
        self.wake.committed |= mistake!(ReadsWithoutRound);
        self.confirm_reads();
        Some(number)
    }

    /// Turns on the tracking of overdue entries. A command is overdue if `is_awaited` selects it,
    /// and this peer, as the leader, has not committed it within `age` of appending it.
    pub(crate) fn track_overdue(&mut self, is_awaited: fn(&[u8]) -> bool, age: Duration) {
        self.uncommitted.rule = Some(OverdueRule { is_awaited, age });
    }

    /// Returns the tracked commands that have been uncommitted for too long. Returns none while the
    /// disks of a majority are full. The service delays reads for overdue entries, and full disks
    /// can last for days, during which reads must continue.
    pub(crate) fn overdue_entries(&self, now: Instant) -> Vec<Entry> {
        let are_disks_full = matches!(self.refusal(), Some(SubmitError::NoSpace));
        let overdue = self.uncommitted.overdue(now).take_while(|_| !are_disks_full);
        overdue.flat_map(|index| self.log.slice(index, 1, usize::MAX)).collect()
    }

    /// The last entry that a read beginning now must see. Returns `None` unless this peer leads and
    /// has committed an entry in its term.
    pub(crate) fn read_index(&self) -> Option<EntryId> {
        let is_known = self.is_leader() && self.has_committed_in_term();
        self.log.id_at(self.commit_index).filter(|_| is_known)
    }

    /// Begins a read that waits until this peer has applied `read_index`, which came from a leader.
    pub(crate) fn begin_read_at(&mut self, read_index: EntryId, now: Instant) -> ReadNumber {
        let number = self.reads.wait_for(read_index);
        self.commit_read_index(now);
        self.wake.committed = true;
        number
    }

    /// Commits up to the latest read index that a leader gave this peer, if the log has that entry.
    ///
    /// The term must match as well as the index, since this peer may have a deposed leader's entry
    /// at that index. If both match, all earlier entries match too (Log Matching, section 5.3). A
    /// deposed leader cannot overwrite the entry afterwards: this peer's term is at least that of
    /// the entry, so it rejects that leader's messages.
    pub(super) fn commit_read_index(&mut self, now: Instant) {
        let read_index = self.reads.read_index;
        if read_index.index <= self.commit_index || self.is_leader() {
            return;
        }
        let is_any_there =
            mistake!(CommitsAnyEntryThere) && read_index.index <= self.log.last().index;
        if self.log.holds(read_index) || is_any_there {
            self.set_commit_index(read_index.index, now);
        }
    }

    /// Whether a read may wait for entries that are not applied yet.
    pub(super) fn is_read_waiting_for_entries(&self) -> bool {
        self.reads.read_index.index > self.applied.index
    }

    /// Confirms the reads of all rounds that a majority has acknowledged.
    pub(super) fn confirm_reads(&mut self) {
        let Role::Leader { progress } = &self.role else { return };
        let me = self.me;
        let latest = self.reads.latest_round;
        let confirmed = self.configuration().majority_value(|peer| {
            let acked =
                if peer == me { latest } else { progress.get(&peer).map_or(0, |p| p.round_acked) };
            if self.counts_in_majority(peer) { acked } else { 0 }
        });
        self.wake.committed |= self.reads.confirm(confirmed);
    }

    /// Whether this peer leads and has applied an entry of its own term. Its state then includes
    /// every write that an earlier leader acknowledged.
    pub(crate) fn is_established_leader(&self) -> bool {
        let applied = self.log.id_at(self.applied.index);
        self.is_leader() && applied.is_some_and(|id| id.term == self.current_term)
    }

    /// Whether an entry of the current term is committed, as far as this peer knows.
    pub(super) fn has_committed_in_term(&self) -> bool {
        self.log.id_at(self.commit_index).is_some_and(|id| id.term == self.current_term)
    }
}

#[cfg(test)]
mod tests;
