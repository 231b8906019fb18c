//! A state machine and the callers that wait for its results. This is the applier's part of
//! [`crate::Replicated`], without the thread.
//!
//! A caller waits for an entry id, that is, an index and a term. The index alone would not do:
//! after a change of leader, another command may be committed at that index. The caller's command
//! has then been *superseded*, and is certain to have no effect. A loss of leadership alone does
//! not fail the caller, because the next leader may still commit the entry.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use oarlock_rpc_core::codec::{self, CodecError};
use oarlock_storage::Recovered;
use oarlock_sync::stages;

use crate::error::{OpenError, ReadError, RestoreError, Stopped, SubmitError};
use crate::replicated::history::{
    applied_max_at_fork, has_fork_marker, history_id_in, history_id_of,
};
use crate::replicated::state_machine::{ONCE_MAGIC, StateMachine};
use crate::rules::ReadNumber;
use crate::types::{Entry, EntryId, EntryKind, Index, PeerId, Snapshot};

/// The outcome of a command.
pub(crate) type Answer<M> = Result<<M as StateMachine>::Output, SubmitError>;
/// A callback that waits for a command's answer.
pub(crate) type SubmitDone<M> = Box<dyn FnOnce(Answer<M>) + Send + 'static>;

/// A callback that reads the state.
pub(crate) type ReadDone<M> = Box<dyn FnOnce(Result<&M, ReadError>) + Send + 'static>;

/// A caller that waits for a command or a read.
pub(crate) enum Waiting<M: StateMachine> {
    Submit(EntryId, SubmitDone<M>),
    Read(ReadNumber, ReadDone<M>),
}

/// The state machine, and the callers that wait for its answers.
pub(crate) struct AppliedState<M: StateMachine> {
    pub(crate) machine: M,
    /// The last entry of the log at start-up, until it has been applied.
    replay_until: Option<EntryId>,
    /// For a state machine that persists its own state: the index of the last entry that it had applied before the peer
    /// started. Entries up to this index are not applied again. The field is cleared once the applier has reached the
    /// index.
    kept_through: Option<Index>,
    /// The callers that wait for commands, in log order.
    submits: VecDeque<(EntryId, SubmitDone<M>)>,
    /// The callers that wait for reads, oldest first.
    reads: VecDeque<(ReadNumber, ReadDone<M>)>,
}

impl<M: StateMachine> AppliedState<M> {
    /// Restores `machine` from the recovered snapshot, unless the machine persists its own state and that state already
    /// includes the snapshot. Also checks that the machine can decode the first command in the log.
    pub(crate) fn start(mut machine: M, recovered: &Recovered) -> Result<Self, OpenError> {
        let base = recovered.snapshot.as_ref().map_or_default(|it| it.meta.last_included);
        let last = recovered.entries.last().map_or(base, |entry| entry.id);
        let fork = applied_max_at_fork(&recovered.entries, recovered.hard_state.current_term);
        let kept = check_history(&machine, recovered)
            .and_then(|()| kept_index(&machine, last.index, fork))
            .map_err(|source| OpenError::Restore { last_included: last, source })?;
        if let Some(snapshot) = &recovered.snapshot {
            announce_history(&mut machine, &snapshot.meta.configuration);
        }

        // If the snapshot predates a fork, a database at the snapshot's index may have come there by other commands.
        // Replacing it only at the first start is not enough, because a power failure can undo that transaction.
        let needs_snapshot = kept == 0
            || kept < base.index
            || (kept == base.index && has_fork_marker(&recovered.entries));
        if let Some(snapshot) = recovered.snapshot.as_ref().filter(|_| needs_snapshot) {
            let last_included = snapshot.meta.last_included;
            restore(&mut machine, snapshot)
                .map_err(|source| OpenError::Restore { last_included, source })?;
        }

        let is_command = |entry: &&Entry| entry.tag == EntryKind::Command.tag();
        if let Some(first) = recovered.entries.iter().find(is_command) {
            M::check_encoded(&first.data).map_err(|error| OpenError::Restore {
                last_included: first.id,
                source: unreadable(first.id, &error),
            })?;
        }

        let replay_until = recovered.entries.last().map(|entry| entry.id);
        if replay_until.is_some() {
            machine.set_replaying(true);
        }
        Ok(Self {
            replay_until,
            kept_through: (kept > base.index).then_some(kept),
            ..Self::new(machine)
        })
    }

    /// A machine without waiting callers.
    fn new(machine: M) -> Self {
        Self {
            machine,
            replay_until: None,
            kept_through: None,
            submits: VecDeque::new(),
            reads: VecDeque::new(),
        }
    }

    /// Registers a waiting caller.
    pub(crate) fn expect(&mut self, waiting: Waiting<M>) {
        match waiting {
            Waiting::Submit(id, done) => self.submits.push_back((id, done)),
            Waiting::Read(number, done) => self.reads.push_back((number, done)),
        }
    }

    /// Applies the next committed entries, and answers the callers that wait for them. An error
    /// says which entry the state machine cannot read.
    pub(crate) fn apply_all(&mut self, entries: &[Entry]) -> Result<(), String> {
        for entry in entries {
            self.apply(entry)?;
            self.note_replayed(entry.id);
        }
        Ok(())
    }

    /// Ends the replay of the log that the peer found at start-up, if `applied` is the last entry of that log or beyond
    /// it. An entry of a later term also ends the replay, because it shows that a new leader has truncated the rest of
    /// that log.
    fn note_replayed(&mut self, applied: EntryId) {
        self.kept_through.take_if(|kept| *kept <= applied.index);
        let Some(replay_end) = self.replay_until else { return };
        if applied.index >= replay_end.index || applied.term > replay_end.term {
            self.replay_until = None;
            self.machine.set_replaying(false);
        }
    }

    /// Whether entries from before the start are still being applied.
    pub(crate) fn is_replaying(&self) -> bool {
        self.replay_until.is_some() || self.is_ahead()
    }

    /// Whether the state machine has persisted a state that includes entries which the applier has not reached since
    /// the restart. No snapshot may be taken while this is so, because the snapshot would get the applier's index,
    /// which is too low for its content.
    pub(crate) fn is_ahead(&self) -> bool {
        self.kept_through.is_some()
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), String> {
        if entry.tag == EntryKind::Configuration.tag() {
            announce_history(&mut self.machine, &entry.data);
        }

        let mut output = None;
        if entry.tag == EntryKind::Command.tag() && !self.is_ahead() {
            let applied = self.machine.apply_encoded(entry.id, &entry.data);
            let error = |error| {
                format!("log entry {} cannot be read: {error}; start a build that can", entry.id)
            };
            output = Some(applied.map_err(error)?);
        }

        self.answer_superseded(entry.id);
        stages::applied(entry.id.index);
        if let Some(output) = output
            && self.oldest_submit() == Some(entry.id)
        {
            self.answer_oldest(Ok(output));
        }
        Ok(())
    }

    /// Replaces the state by a leader's snapshot. An error says why the state machine cannot take
    /// it.
    pub(crate) fn restore(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        let last_included = snapshot.meta.last_included;
        announce_history(&mut self.machine, &snapshot.meta.configuration);
        if self.kept_through.is_none_or(|kept| kept < last_included.index) {
            restore(&mut self.machine, snapshot).map_err(|error| {
                format!("the leader's snapshot at {last_included} cannot be restored: {error}")
            })?;
        }
        while let Some(id) = self.oldest_submit() {
            let error = if id.index <= last_included.index {
                // The snapshot covers the command's index, but does not say whether the entry at that index was this
                // command or another leader's.
                SubmitError::Unknown { id: Some(id) }
            } else if id.term < last_included.term {
                SubmitError::Superseded
            } else {
                break;
            };
            self.answer_oldest(Err(error));
        }
        self.note_replayed(last_included);
        Ok(())
    }

    /// Serves every read up to `through`.
    pub(crate) fn serve_reads(&mut self, through: ReadNumber) {
        while let Some(done) = self.next_read(through) {
            done(Ok(&self.machine));
        }
    }

    /// Fails every read up to `through`, and refers the callers to `leader`.
    pub(crate) fn fail_reads(&mut self, through: ReadNumber, leader: Option<PeerId>) {
        while let Some(done) = self.next_read(through) {
            done(Err(ReadError::NotLeader { leader }));
        }
    }

    /// Fails every waiting caller with the reason why the peer stopped.
    pub(crate) fn end(&mut self, stopped: &Stopped) {
        let mut outcome = Ok(());
        while !self.is_done() {
            // If one callback panics, the remaining ones must still be called.
            let notified = catch_unwind(AssertUnwindSafe(|| self.fail_all(stopped)));
            outcome = outcome.and(notified);
        }
        outcome.unwrap_or_else(|panic| resume_unwind(panic));
    }

    /// Whether no caller waits.
    fn is_done(&self) -> bool {
        self.submits.is_empty() && self.reads.is_empty()
    }

    fn fail_all(&mut self, stopped: &Stopped) {
        while let Some(id) = self.oldest_submit() {
            self.answer_oldest(Err(SubmitError::Stopped {
                stopped: stopped.clone(),
                id: Some(id),
            }));
        }
        while let Some((_, done)) = self.reads.pop_front() {
            done(Err(ReadError::Stopped(stopped.clone())));
        }
    }

    /// Fails the commands that this peer appended as an earlier leader and that can no longer be
    /// committed.
    ///
    /// `committed` is the latest committed entry. Terms never decrease along the log, so no entry of an older term can
    /// be committed after it. Commands of older terms therefore fail at once, even if their index is beyond that of
    /// `committed`.
    fn answer_superseded(&mut self, committed: EntryId) {
        while self.oldest_submit().is_some_and(|id| {
            id.term < committed.term || (id.index <= committed.index && id != committed)
        }) {
            self.answer_oldest(Err(SubmitError::Superseded));
        }
    }

    /// The oldest command that a caller waits for.
    fn oldest_submit(&self) -> Option<EntryId> {
        self.submits.front().map(|(id, _)| *id)
    }

    /// Answers the caller that waits for the oldest command.
    fn answer_oldest(&mut self, answer: Answer<M>) {
        if let Some((_, done)) = self.submits.pop_front() {
            done(answer);
        }
    }

    fn next_read(&mut self, through: ReadNumber) -> Option<ReadDone<M>> {
        let is_wanted = self.reads.front().is_some_and(|(number, _)| *number <= through);
        if is_wanted { self.reads.pop_front().map(|(_, done)| done) } else { None }
    }
}

/// Tells `machine` the history id in a committed `configuration`, if that has one.
fn announce_history<M: StateMachine>(machine: &mut M, configuration: &[u8]) {
    if let Some(history_id) = history_id_in(configuration) {
        machine.set_history_id(history_id);
    }
}

/// What to do about a database that belongs to another log.
const FOREIGN_DATABASE_ADVICE: &str = "start with the data directory that belongs to this database, or with an \
                                       empty database, which the node then fills";

/// Fails if `machine` has stored a history id that is not that of the `recovered` log.
fn check_history<M: StateMachine>(machine: &M, recovered: &Recovered) -> Result<(), RestoreError> {
    let Some(stored) = machine.applied_history_id() else { return Ok(()) };
    let of_log = match history_id_of(recovered) {
        Some(own) if own == stored => return Ok(()),
        Some(own) => format!("has history {own}"),
        None => "records no complete bootstrap".to_owned(),
    };
    Err(RestoreError(format!(
        "its database has applied entries of history {stored}, but not from this log, which {of_log}. Every bootstrap, restore \
         and recovery of a cluster begins a new history; {FOREIGN_DATABASE_ADVICE}"
    )))
}

/// Returns the index of the last entry that `machine` has applied and persisted itself, or 0 if it does not persist its
/// own state.
///
/// Fails if that index is beyond `last`, the end of the log. Such a machine only applies entries that are already on
/// its peer's disk, so its state must then belong to another log. Also fails if the index is beyond `fork`, the limit in
/// the log's fork marker (`history.rs`).
fn kept_index<M: StateMachine>(
    machine: &M,
    last: Index,
    fork: Option<Index>,
) -> Result<Index, RestoreError> {
    match machine.applied_index() {
        Some(_) if M::is_once() => Err(RestoreError(
            "`Once` cannot wrap a machine that reports an applied index, because the results that `Once` stores \
             would not be part of that machine's transactions; give each command an id, and store the ids with \
             the state".to_owned(),
        )),
        Some(kept) if kept > last => Err(RestoreError(format!(
            "its database has applied entry {kept}, but not from this log, which ends at entry {last}; \
             {FOREIGN_DATABASE_ADVICE}"
        ))),
        Some(kept) if fork.is_some_and(|applied_max| kept > applied_max) => Err(RestoreError(format!(
            "its database has applied entry {kept}, but not from this log, which was restored or recovered and has not been \
             used since; start with an empty database, which the node then fills"
        ))),
        kept => Ok(kept.unwrap_or(0)),
    }
}

/// The error for a log whose first command the state machine cannot decode.
fn unreadable(id: EntryId, error: &CodecError) -> RestoreError {
    RestoreError(format!(
        "log entry {id} holds another type of command: {error}; start the state machine that wrote this log, and \
         wrap it in `Once` only if it was wrapped then"
    ))
}

/// Restores `machine` from `snapshot`. Refuses a snapshot written with `Once` if the machine is not
/// wrapped in `Once`.
fn restore<M: StateMachine>(machine: &mut M, snapshot: &Snapshot) -> Result<(), RestoreError> {
    if !M::is_once() && snapshot.copy(0, ONCE_MAGIC.len()) == ONCE_MAGIC {
        let why = "it was written with `Once` around the state machine: start it with that";
        return Err(RestoreError(why.to_owned()));
    }
    codec::of_state(|| machine.restore_from(snapshot))
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests;
