//! Linearizable reads by *read index* (dissertation 6.4). They append nothing to the log.
//!
//! A read notes the leader's commit index. A round of messages then confirms that the leader still
//! leads; all reads that begin before the round is sent share it. After that, any state that has
//! applied the noted index may serve the read: the leader's own, or that of a follower which asked
//! the leader for the index.
//!
//! A short read may also look at the leader's state first, if that has applied all committed entries.
//! Its result is then held until the round confirms it.
//!
//! A leader may be confirmed and yet commit nothing, as when its only follower that answers waits for a snapshot.
//! A caller whose write has timed out would then not find that write, and see it take effect much later. So a service
//! can ask for the entries that are *overdue*, and hold back the reads that they may affect.
//!
//! A follower that is given a read index need not wait for the leader's commit index. If its log
//! holds an entry with the same index and term, that entry is committed.

use std::time::{Duration, Instant};

use super::state::uncommitted::OverdueRule;
use super::{ReadNumber, Role, Rules};
use crate::error::SubmitError;
use crate::mistake;
use crate::types::{Entry, EntryId, Index, Term};

/// The round that confirms a result which was read already.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    term: Term,
    round: u64,
}

impl Rules {
    /// Begins to confirm a result that was just read from the state at `applied`. Returns `None` unless
    /// that state has the read index.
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

    /// Makes the commands that `is_awaited` chooses overdue, if this peer, as a leader, has not committed them within `age`.
    pub(crate) fn track_overdue(&mut self, is_awaited: fn(&[u8]) -> bool, age: Duration) {
        self.uncommitted.rule = Some(OverdueRule { is_awaited, age });
    }

    /// The overdue entries. Full disks may last for days, so no entry counts as overdue meanwhile.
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

    /// Commits up to the latest read index that a leader gave this peer, if the log holds that
    /// entry.
    ///
    /// All earlier entries then match that leader's (Log Matching, section 5.3). No earlier leader
    /// can still replace the entry: it is of that leader's term, so this peer is at least in that
    /// term.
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

    /// Whether this peer leads, and has applied all that earlier leaders have answered.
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
