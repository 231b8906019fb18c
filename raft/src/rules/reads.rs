//! Linearizable reads by *read index* (dissertation 6.4). They never touch the log.
//!
//! A read notes the leader's commit index. A round of messages, which all reads share that begin before it leaves, proves that
//! the leader still leads. Then the read may look at any state that holds everything up to that index: the leader's own, or
//! that of a follower which asked for the index.
//!
//! A follower that was given a read index need not wait for word that the entry there is committed: if its log holds that very
//! entry, it is.

use std::time::Instant;

use super::{ReadNumber, Role, Rules};
use crate::mistake;
use crate::types::EntryId;

impl Rules {
    /// Begins a read of this peer's state, if it leads.
    pub(crate) fn begin_read(&mut self, now: Instant) -> Option<ReadNumber> {
        if !self.is_known_leader() {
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

    /// The index up to which a read that begins now must see, if this peer leads and knows. The entry there is of its own term.
    pub(crate) fn read_index(&self) -> Option<EntryId> {
        let is_known = self.is_leader() && self.has_committed_in_term();
        self.log.id_at(self.commit_index).filter(|_| is_known)
    }

    /// Begins a read of this peer's state that waits until everything up to `read_index` is applied, which a leader gave.
    pub(crate) fn begin_read_at(&mut self, read_index: EntryId, now: Instant) -> ReadNumber {
        let number = self.reads.wait_for(read_index);
        self.commit_read_index(now);
        self.wake.committed = true;
        number
    }

    /// Commits the entry at the latest read index that a leader gave this peer, if the log holds it. Then the log holds all
    /// before it as that leader does (Log Matching, section 5.3). And it stays: it is of that leader's term, so this peer is in
    /// that term at least, and follows no earlier leader that might still replace it.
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

    /// Sees how far the rounds have come.
    pub(super) fn confirm_reads(&mut self) {
        let Role::Leader { progress } = &self.role else { return };
        let (me, latest) = (self.me, self.reads.latest_round);
        let confirmed = self.configuration().majority_value(|peer| {
            let acked =
                if peer == me { latest } else { progress.get(&peer).map_or(0, |p| p.round_acked) };
            if self.counts_in_majority(peer) { acked } else { 0 }
        });
        self.wake.committed |= self.reads.confirm(confirmed);
    }

    /// Whether an entry of the current term is committed, as far as this peer knows.
    pub(super) fn has_committed_in_term(&self) -> bool {
        self.log.id_at(self.commit_index).is_some_and(|id| id.term == self.current_term)
    }
}

#[cfg(test)]
mod tests;
