//! The queue of changes to durable state (*mutations*), between the rules and the log writer.
//!
//! The rules must not wait for the disk, so they change their state in memory at once, and queue a mutation for the log
//! writer. Memory can therefore be ahead of the disk, and a crash loses the changes that were not written yet. That is
//! safe as long as no other peer relies on those changes. So a message that another peer will rely on, such as a vote,
//! is wrapped in [`AfterDurable`]. It is sent only once the mutations that it reports are on disk.
//!
//! | message | waits for | reason |
//! |---|---|---|
//! | `RequestVote` | term and vote | A candidate that forgot its own vote could vote for another in the same term. |
//! | reply to `RequestVote` | term and vote | A voter that forgot its vote could elect a second leader in the same term. |
//! | reply to an `AppendEntries` that changed the log | all queued mutations | The leader counts the reply towards a commit. |
//! | any other reply to `AppendEntries` | term and vote | It reports only entries that are already on disk. A follower that forgot the term could accept entries from a deposed leader. |
//! | reply to `InstallSnapshot` | all queued mutations | The last reply counts like an acknowledgement of entries. The earlier ones limit the leader to the speed of this disk. |
//! | reply to `TimeoutNow` | term and vote | It reports the term. |
//! | `AppendEntries`, `InstallSnapshot`, `TimeoutNow` | nothing | The leader's term was on disk before it asked for votes, and it counts its own copy of an entry only once that is on disk. |
//!
//! Letting every reply wait for all mutations would be simpler, and equally safe. But a slow disk
//! would then delay heartbeat replies and make a live peer look dead, and a full disk would keep
//! the peer from voting.

use std::collections::VecDeque;

use oarlock_storage::{Batch, Entry, HardState, SnapshotMeta, StagedSnapshot, StorageId};

use crate::mistake;
use crate::types::Index;

/// The sequence number of a mutation. Each is one more than the last.
pub(crate) type Seq = u64;

/// A value, usually a message, that must not be sent until the mutations named by `until` are on disk.
///
/// The rules create this wrapper, and [`crate::peer::Shared`] unwraps the value once those mutations are durable. The
/// rules unwrap a value themselves only if it is garbage that will be dropped.
#[must_use]
#[derive(Clone, Debug, Hash)]
pub(crate) struct AfterDurable<T> {
    pub(crate) value: T,
    pub(crate) until: Until,
}

/// The mutations that must be on disk before a value is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Until {
    /// Everything up to this mutation.
    All(Seq),
    /// Only the changes of the term and the vote, up to this mutation. The log writer can write those ahead of queued
    /// entries, so the value is released even if the disk has no space for entries.
    HardState(Seq),
}

/// One piece of work for the log writer.
#[derive(Debug)]
pub(crate) enum WriteStep {
    /// Make a batch durable.
    Persist(Batch),
    /// Write a chunk of a leader's snapshot. The first chunk starts a new staged snapshot.
    Receive { meta: SnapshotMeta, first: bool, data: Vec<u8> },
    /// Discard the partly received snapshot: its remaining chunks will never come.
    Abandon,
    /// Make the snapshot that was received from the leader the current one. The step also carries the in-memory entries
    /// that the snapshot has replaced, so that the log writer can free them outside the peer's lock.
    Install(VecDeque<Entry>),
    /// Make a snapshot of this peer's own state current.
    Compact(StagedSnapshot),
    /// Store a new storage id, because the data directory was found to be rolled back.
    SetStorageId(StorageId),
}

/// The work that the log writer takes from the queue at one time: the `steps` to write, and `through`, the sequence
/// number of the last mutation that they include.
#[derive(Debug)]
#[cfg_attr(feature = "simulation", derive(Clone, Hash))]
pub(crate) struct WriteWork {
    pub(crate) steps: Vec<WriteStep>,
    pub(crate) through: Seq,
}

/// The queue between the rules and the log writer.
///
/// Invariants:
/// 1. `durable <= last`, and neither ever decreases.
/// 2. The entries up to `durable_index` are on disk and are the same as in the in-memory log.
///
/// Replies wait for sequence numbers rather than log indexes, because an index can be truncated and
/// then reused for another entry. For the same reason, a truncation lowers `durable_index` and
/// `taken_index` at once. Otherwise the old entry on disk, or a write of it that is still in
/// progress, would be mistaken for a durable copy of the new entry.
#[derive(Debug, Default)]
#[cfg_attr(feature = "simulation", derive(Clone, Hash))]
pub(crate) struct Mutations {
    /// The last mutation that was queued.
    last: Seq,
    /// The last mutation that changed the term or the vote.
    last_hard_state: Seq,
    /// The last mutation that changed the log.
    pub(crate) last_log: Seq,
    /// The last mutation that is on disk.
    durable: Seq,
    /// The term and the vote are on disk up to this mutation. Never less than `durable`.
    durable_hard_state: Seq,
    steps: Vec<WriteStep>,
    /// The last index on disk once all queued mutations are written.
    queued_index: Index,
    /// The last index on disk once the log writer finishes its current work.
    taken_index: Index,
    /// The last index on disk now.
    durable_index: Index,
}

impl Mutations {
    /// The queue of a peer whose log is durable up to `durable_index`.
    pub(crate) fn recovered(durable_index: Index) -> Self {
        let queued_index = durable_index;
        let taken_index = durable_index;
        Self { queued_index, taken_index, durable_index, ..Self::default() }
    }

    /// Whether the mutations that `until` names are on disk.
    pub(crate) fn has(&self, until: Until) -> bool {
        match until {
            Until::All(seq) => seq <= self.durable,
            Until::HardState(seq) => seq <= self.durable_hard_state,
        }
    }

    /// How far this peer's own log is on disk.
    pub(crate) fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// Wraps a value that must wait until all mutations queued so far are on disk.
    pub(crate) fn after_durable<T>(&self, value: T) -> AfterDurable<T> {
        AfterDurable { value, until: Until::All(self.last) }
    }

    /// Wraps a value that must wait only for the term and the vote, not for the log.
    pub(crate) fn after_hard_state<T>(&self, value: T) -> AfterDurable<T> {
        AfterDurable { value, until: Until::HardState(self.last_hard_state) }
    }

    pub(crate) fn hard_state(&mut self, hard_state: HardState) {
        self.batch().hard_state = Some(hard_state);
        self.last += 1;
        self.last_hard_state = self.last;
    }

    pub(crate) fn truncate_from(&mut self, index: Index) {
        let batch = self.batch();
        // Storage performs a batch's truncation before it appends the batch's entries. If some of the queued entries
        // survive this truncation, it removes only entries that were never written, so the disk need not be truncated.
        let kept = batch.entries.partition_point(|entry| entry.id.index < index);
        batch.entries.truncate(kept);
        if batch.entries.is_empty() {
            batch.truncate_from = Some(batch.truncate_from.map_or(index, |from| from.min(index)));
        }
        self.last += 1;
        self.last_log = self.last;
        self.clamp(index - 1);
    }

    pub(crate) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let batch = self.batch();
        let before = batch.entries.len();
        batch.entries.extend(entries);
        self.queued_index = batch.entries[before..].last().expect("an append has entries").id.index;
        self.last += 1;
        self.last_log = self.last;
    }

    /// Queues the installation of a received snapshot, which replaces the log up to
    /// `last_included`.
    ///
    /// `same_through` is set if the snapshot conflicts with the log, so that the whole log is discarded. The disk keeps
    /// the old log until the snapshot is written, and only its entries up to `same_through` are known to match the
    /// leader's. Later entries stop counting as durable.
    pub(crate) fn install(
        &mut self,
        last_included: Index,
        same_through: Option<Index>,
        replaced: VecDeque<Entry>,
    ) {
        self.push(WriteStep::Install(replaced));
        if let Some(index) = same_through {
            self.clamp(index);
        }
        self.queued_index = self.queued_index.max(last_included);
    }

    /// Whether entries are queued, and nothing else.
    pub(crate) fn only_entries_queued(&self) -> bool {
        matches!(
            self.steps[..],
            [WriteStep::Persist(Batch { hard_state: None, truncate_from: None, .. })]
        )
    }

    /// Returns work without any new steps. It makes the log writer retry the steps that it still holds because the disk
    /// was full.
    pub(crate) fn take_again(&mut self) -> WriteWork {
        self.taken_index = self.queued_index;
        WriteWork { steps: Vec::new(), through: self.last }
    }

    /// Takes everything queued; `None` if nothing is.
    pub(crate) fn take(&mut self) -> Option<WriteWork> {
        if self.steps.is_empty() {
            return None;
        }
        self.taken_index = self.queued_index;
        Some(WriteWork { steps: std::mem::take(&mut self.steps), through: self.last })
    }

    /// Records that the log writer has written all its work, up to the mutation `through`.
    pub(crate) fn on_durable(&mut self, through: Seq) {
        assert!(
            self.durable <= through && through <= self.last,
            "durable {} → {through} of {}",
            self.durable,
            self.last
        );
        self.durable = through;
        self.durable_hard_state = through;
        self.durable_index = self.durable_index.max(self.taken_index);
    }

    /// Records that the term and the vote are on disk up to `through`, while entries still wait.
    pub(crate) fn on_hard_state_durable(&mut self, through: Seq) {
        assert!(self.durable_hard_state <= through && through <= self.last, "written in order");
        self.durable_hard_state = through;
    }

    /// Stops counting entries above `index` as queued, taken or durable: they were truncated.
    fn clamp(&mut self, index: Index) {
        if mistake!(CountsTruncatedAsDurable) {
            return;
        }
        for known in [&mut self.queued_index, &mut self.taken_index, &mut self.durable_index] {
            *known = index.min(*known);
        }
    }

    /// Queues a step. Changes of the term, the vote or the log have their own methods.
    pub(crate) fn push(&mut self, step: WriteStep) {
        self.steps.push(step);
        self.last += 1;
    }

    /// The batch at the end of the queue. Starts a new batch if the last step is of another kind.
    fn batch(&mut self) -> &mut Batch {
        if !matches!(self.steps.last(), Some(WriteStep::Persist(_))) {
            self.steps.push(WriteStep::Persist(Batch::default()));
        }
        match self.steps.last_mut() {
            Some(WriteStep::Persist(batch)) => batch,
            _ => unreachable!("the last step was just made a batch"),
        }
    }
}

#[cfg(feature = "simulation")]
mod model;
#[cfg(test)]
mod tests;
