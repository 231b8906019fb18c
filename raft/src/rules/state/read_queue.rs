//! The reads that wait at one peer, and the rounds of messages that prove that it still leads.
//!
//! All reads that begin before a round's first message leaves share that round.

use std::collections::VecDeque;
use std::time::Instant;

use crate::mistake;
use crate::types::{EntryId, Index};

/// The number of a read at this peer; grows by one each.
pub(crate) type ReadNumber = u64;

#[derive(Debug)]
struct Read {
    number: ReadNumber,
    /// The round that confirms it; 0 if it needs none.
    round: u64,
    /// What must be applied before it is served; unknown until the leader has committed an entry of its own term, since
    /// its commit index may be behind before.
    index: Option<Index>,
}

/// Reads in the order in which they began. None is served before an earlier one.
#[derive(Debug, Default)]
pub(crate) struct ReadQueue {
    waiting: VecDeque<Read>,
    next: ReadNumber,
    /// Reads up to this one have failed: the leadership they relied on is over.
    failed_through: Option<ReadNumber>,
    pub(crate) latest_round: u64,
    /// When the latest round may start, if it lingers for more reads.
    round_after: Option<Instant>,
    /// Whether a message of the latest round has left: then it is too late to join.
    pub(crate) has_started: bool,
    confirmed_round: u64,
    /// The latest read index that a leader gave this peer.
    pub(crate) read_index: EntryId,
}

impl ReadQueue {
    /// Adds a read that the next round confirms. A round that begins with it may start at `round_after`.
    pub(crate) fn join_round(&mut self, index: Option<Index>, round_after: Instant) -> ReadNumber {
        if self.has_started || self.latest_round == self.confirmed_round {
            self.latest_round += 1;
            self.has_started = false;
            self.round_after = Some(round_after);
        }
        self.push(self.latest_round, index)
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

    /// When the latest round may start by a message of its own.
    pub(crate) fn round_after(&self, now: Instant) -> Instant {
        self.round_after.unwrap_or(now)
    }

    /// A majority has answered messages of this round. Returns whether that is news.
    pub(crate) fn confirm(&mut self, round: u64) -> bool {
        let is_news = round > self.confirmed_round;
        self.confirmed_round = self.confirmed_round.max(round);
        is_news
    }

    /// The leader has committed an entry of its own term: reads that waited for it know their index.
    pub(crate) fn set_unknown_indexes(&mut self, commit_index: Index) {
        for read in self.waiting.iter_mut().filter(|read| read.index.is_none()) {
            read.index = Some(commit_index);
        }
    }

    /// Leadership is over, and every read that waits fails. Returns whether there are any.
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

    /// The last of the reads that may be served where everything up to `applied` is applied. They wait no longer.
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
