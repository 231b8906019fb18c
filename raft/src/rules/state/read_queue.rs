//! The reads that wait at one peer, and the rounds of messages that confirm its leadership.
//!
//! All reads that begin before a round's first message is sent share that round.

use std::collections::VecDeque;
use std::time::Instant;

use crate::mistake;
use crate::types::{EntryId, Index};

/// The sequence number of a read at this peer. Each is one more than the last.
pub(crate) type ReadNumber = u64;

#[derive(Clone, Debug, Hash)]
struct Read {
    number: ReadNumber,
    /// The round that confirms the read; 0 if the read needs no confirmation.
    round: u64,
    /// The index that must be applied before the read is served. It is unknown until the leader has
    /// committed an entry of its own term, because its commit index may be stale until then.
    index: Option<Index>,
}

/// Reads in the order in which they began. None is served before an earlier one.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ReadQueue {
    waiting: VecDeque<Read>,
    next: ReadNumber,
    /// The reads up to this number have failed, because this peer lost its leadership.
    failed_through: Option<ReadNumber>,
    pub(crate) latest_round: u64,
    /// When the latest round may start. `Options::linger` delays it, so that more reads can join.
    round_after: Option<Instant>,
    /// Whether a message of the latest round has been sent. A later read needs a new round, because
    /// a reply to that message may predate the read.
    pub(crate) has_started: bool,
    pub(crate) confirmed_round: u64,
    /// The latest read index that a leader gave this peer.
    pub(crate) read_index: EntryId,
}

impl ReadQueue {
    /// Adds a read to the next round. If the read opens a new round, that round may start at
    /// `round_after`.
    pub(crate) fn join_round(&mut self, index: Option<Index>, round_after: Instant) -> ReadNumber {
        let round = self.next_round(round_after);
        self.push(round, index)
    }

    /// A round of which no message has been sent yet.
    pub(crate) fn next_round(&mut self, round_after: Instant) -> u64 {
        if self.has_started || self.latest_round == self.confirmed_round {
            self.latest_round += 1;
            self.has_started = false;
            self.round_after = Some(round_after);
        }
        self.latest_round
    }

    /// Adds a read that waits until everything up to `read_index` is applied.
    pub(crate) fn wait_for(&mut self, read_index: EntryId) -> ReadNumber {
        if read_index.index >= self.read_index.index {
            self.read_index = read_index;
        }
        self.push(0, Some(if mistake!(LooksBeforeReadIndex) { 0 } else { read_index.index }))
    }

    fn push(&mut self, round: u64, index: Option<Index>) -> ReadNumber {
        let number = self.next;
        self.next += 1;
        self.waiting.push_back(Read { number, round, index });
        number
    }

    /// The earliest moment to send a message only for the latest round.
    pub(crate) fn round_after(&self, now: Instant) -> Instant {
        self.round_after.unwrap_or(now)
    }

    /// Records that a majority has acknowledged `round`. Returns whether that may let a waiting
    /// read be served.
    pub(crate) fn confirm(&mut self, round: u64) -> bool {
        let is_new_round = round > self.confirmed_round;
        self.confirmed_round = self.confirmed_round.max(round);
        is_new_round && !self.waiting.is_empty()
    }

    /// Gives `commit_index` to the reads that waited for the leader's first commit in its term.
    pub(crate) fn set_unknown_indexes(&mut self, commit_index: Index) {
        for read in self.waiting.iter_mut().filter(|read| read.index.is_none()) {
            read.index = Some(commit_index);
        }
    }

    /// Fails all waiting reads, because leadership is lost. Returns whether there were any.
    pub(crate) fn fail(&mut self) -> bool {
        let Some(last) = self.waiting.back() else { return false };
        self.failed_through = Some(last.number);
        self.waiting.clear();
        true
    }

    /// The last of the reads that failed since the last call.
    pub(crate) fn take_failed(&mut self) -> Option<ReadNumber> {
        self.failed_through.take()
    }

    /// Removes the reads that can be served with everything up to `applied` applied, and returns
    /// the number of the last one.
    pub(crate) fn take_ready(&mut self, applied: Index) -> Option<ReadNumber> {
        let confirmed = self.confirmed_round;
        let is_ready = |read: &&Read| {
            (read.round <= confirmed || mistake!(ReadsWithoutRound))
                && read.index.is_some_and(|index| index <= applied)
        };
        let count = self.waiting.iter().take_while(is_ready).count();
        self.waiting.drain(..count).next_back().map(|read| read.number)
    }
}
