//! What must become durable, in order, and how far it has come.

use std::collections::VecDeque;

use oarlock_storage::{Batch, Entry, HardState, SnapshotMeta, StagedSnapshot, StorageId};

use crate::mistake;
use crate::types::Index;

/// The number of a mutation; grows by one each.
pub(crate) type Seq = u64;

/// Not to be spoken before `until` is on disk. Made by the rules, which take out only what is to be
/// dropped; what is to be said takes [`crate::peer::Shared`].
#[must_use]
#[derive(Debug)]
pub(crate) struct AfterDurable<T> {
    pub(crate) value: T,
    pub(crate) until: Until,
}

/// What must be on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// Everything up to this mutation.
    All(Seq),
    /// The term and the vote as of this mutation: they need not wait for the log, and on a disk
    /// without room for entries they do not.
    HardState(Seq),
}

/// One piece of work for the log writer.
#[derive(Debug)]
pub(crate) enum WriteStep {
    /// Make a batch durable.
    Persist(Batch),
    /// Write a piece of a snapshot that a leader sends; the first one begins it.
    Receive { meta: SnapshotMeta, first: bool, data: Vec<u8> },
    /// Forget the snapshot of which pieces came last: the others never will.
    Abandon,
    /// Make the received snapshot current. The log that it replaces in memory comes along, to be dropped without
    /// the lock.
    Install(VecDeque<Entry>),
    /// Make a snapshot of this peer's own state current.
    Compact(StagedSnapshot),
    /// Give the directory another number: it is not the one that others know.
    SetStorageId(StorageId),
}

/// Everything queued at one moment, and the last mutation in it.
#[derive(Debug)]
pub(crate) struct WriteWork {
    pub(crate) steps: Vec<WriteStep>,
    pub(crate) through: Seq,
}

/// The queue between the rules and the log writer.
///
/// Invariants:
/// 1. `durable <= last`, and neither ever falls.
/// 2. `durable_index` is at most the last index of the rules' log, and everything up to it is on
///    disk, in this very log: a truncation takes it back at once.
#[derive(Debug, Default)]
pub(crate) struct Mutations {
    last: Seq,
    /// The last mutation that changed the term or the vote.
    last_hard_state: Seq,
    /// The last mutation that changed the log.
    pub(crate) last_log: Seq,
    durable: Seq,
    /// Terms and votes are on disk up to here; at least as far as everything is.
    durable_hard_state: Seq,
    steps: Vec<WriteStep>,
    /// How far the log goes once all that is queued is durable, and once all that the log writer has taken is.
    queued_index: Index,
    taken_index: Index,
    durable_index: Index,
}

impl Mutations {
    /// The queue of a peer whose log is durable up to `durable_index`.
    pub(crate) fn recovered(durable_index: Index) -> Self {
        let (queued_index, taken_index) = (durable_index, durable_index);
        Self { queued_index, taken_index, durable_index, ..Self::default() }
    }

    /// Whether all of this is on disk.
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

    /// Wraps what must not be spoken before everything queued so far is on disk.
    pub(crate) fn after_durable<T>(&self, value: T) -> AfterDurable<T> {
        AfterDurable { value, until: Until::All(self.last) }
    }

    /// Wraps what rests on the term and the vote alone: it need not wait for the log.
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
        // Entries of the batch come after its truncation: those above `index` never need writing.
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

    /// The received snapshot replaces the log up to `last_included`. If it replaces all of the log,
    /// what is on disk is of this log only up to `same_through`, until the snapshot is there too.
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

    /// Nothing new, but the writer may have something left that had no room.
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

    /// Everything up to `through` is on disk: all that the log writer has taken.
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

    /// Terms and votes up to `through` are on disk; entries wait.
    pub(crate) fn on_hard_state_durable(&mut self, through: Seq) {
        assert!(self.durable_hard_state <= through && through <= self.last, "written in order");
        self.durable_hard_state = through;
    }

    /// Entries above `index` are gone: neither what is on disk nor what is on its way there counts.
    fn clamp(&mut self, index: Index) {
        if mistake!(CountsTruncatedAsDurable) {
            return;
        }
        for known in [&mut self.queued_index, &mut self.taken_index, &mut self.durable_index] {
            *known = index.min(*known);
        }
    }

    /// Queues anything but a change of the term, the vote or the log, which have methods of their own.
    pub(crate) fn push(&mut self, step: WriteStep) {
        self.steps.push(step);
        self.last += 1;
    }

    /// The batch that more may be added to: the last step, if it is one.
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

#[cfg(test)]
mod tests;
