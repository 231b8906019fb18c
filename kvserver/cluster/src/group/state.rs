//! The state machine that every group runs in front of its store.
//!
//! It admits operations only on slots that the group owns, deduplicates requests, and applies the steps of slot
//! migrations. [`Group`](crate::Group) and the groups of a node are thin wrappers: they translate their messages for
//! it, and add their own state to its snapshots.

use oarlock_kvserver::sharding::{CHUNKS, CURSORS_PER_SLOT, Key, LogEntry, with_batch};
use oarlock_kvserver::{Answer, Answers, Batch, Bytes, KvMachine, Op, OpError, key_slot};
use oarlock_raft::Index;
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::group::messages::{MoveProgress, Step};
use crate::group::ownership::Ownership;
use crate::group::pages::GroupData;
use crate::mistake::mistake;
use crate::placement::Move;
use crate::sessions::{Refusal, RequestId, Sessions};
use crate::slots::{SLOTS, SlotSet};

/// The part of a group's replicated state that is not in its store.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupState {
    pub(crate) ownership: Ownership,
    /// The session table that deduplicates the writes of clerks. The requests of a node's router do not use this table.
    /// The router retries a request at the same group until it has a reply, so the session table of that group's store
    /// is enough to deduplicate them.
    sessions: Sessions,
}

impl GroupState {
    /// The state of a group that owns no slots.
    pub(crate) fn new(group: GroupId, sessions_max: usize) -> Self {
        Self { ownership: Ownership::new(group), sessions: Sessions::new(sessions_max) }
    }

    /// Executes `ops`, each given with its slot, as part of the log entry at `index`. If the request has an `id`, all
    /// operations must be in one slot, and the request is deduplicated: a repeated request gets the results of its
    /// first execution.
    pub(crate) fn write<B: AsRef<[u8]>>(
        &mut self,
        (store, index, entry): (&mut KvMachine, Index, LogEntry<'_>),
        ops: Vec<(u16, Op<B>)>,
        batch: Option<&Batch>,
        id: Option<RequestId>,
    ) -> Result<Answers, Refusal> {
        let owned = &self.ownership.owned;
        let first_slot = ops.first().map(|(slot, _)| *slot);
        store.select_operations(ops.iter().map(|(slot, _)| owned.contains(*slot)));
        let execute =
            || execute_owned(owned, ops, batch, |ops| store.execute_in(index, entry, ops));
        let is_postponed =
            |answers: &Answers| batch.is_some_and(|batch| batch.is_postponed_fast_attempt(answers));

        // Record a clerk's request in the session table only if this group owns its slot. Otherwise the request is not
        // executed here, and the clerk will send it again with the same id.
        match (id, first_slot) {
            (Some(id), Some(slot)) if owned.contains(slot) => {
                self.sessions.try_once(id, slot, execute, is_postponed)
            }
            _ => Ok(execute()),
        }
    }

    /// Answers `ops`, each given with its slot. The function `read` executes operations on the store.
    pub(crate) fn read(
        &self,
        read: impl FnOnce(&[Op]) -> Answers,
        ops: Vec<(u16, Op)>,
        batch: Option<&Batch>,
    ) -> Answers {
        execute_owned(&self.ownership.owned, ops, batch, read)
    }

    /// Applies one step of `slot_move`, for the entry at `index`.
    pub(crate) fn apply_step(
        &mut self,
        (store, index): (&mut KvMachine, Index),
        slot_move: &Move,
        step: Step,
    ) -> MoveProgress {
        let data = GroupData { index, store, sessions: &mut self.sessions };
        self.ownership.apply_step(slot_move, step, data)
    }

    /// Notes that the record `key` has changed, so that a move of its slot copies it again.
    pub(crate) fn note(&mut self, key: &Key) {
        if key.space() == CHUNKS && mistake!(MissesChangedChunks) {
            return;
        }
        if let Some(dirty_keys) = self.ownership.dirty_keys_of(key.slot()) {
            dirty_keys.mark(key);
        }
    }
}

/// Passes the operations whose slots are `owned` to `execute`, and returns an answer for each of
/// `ops`. An operation on any other slot is answered with `NotRouted`.
fn execute_owned<B>(
    owned: &SlotSet,
    ops: Vec<(u16, Op<B>)>,
    batch: Option<&Batch>,
    execute: impl FnOnce(&[Op<B>]) -> Answers,
) -> Answers {
    let slots: Vec<u16> = ops.iter().map(|(slot, _)| *slot).collect();
    let owned_ops: Vec<Op<B>> =
        ops.into_iter().filter(|(slot, _)| owned.contains(*slot)).map(|(_, op)| op).collect();
    let owned_batch = batch.map(|batch| {
        let positions: Vec<usize> =
            (0..slots.len()).filter(|at| owned.contains(slots[*at])).collect();
        batch.select(&positions)
    });

    let owned_answers = execute(&with_batch(owned_ops, owned_batch));
    let mut owned_answers = owned_answers.iter().cloned();
    let answer_for = |slot| {
        let answer = if owned.contains(slot) { owned_answers.next() } else { None };
        match answer {
            Some(Answer::Page { cursor, keys }) => clip_scan_page(owned, slot, cursor, keys),
            Some(answer) => answer,
            None => Answer::Error(OpError::NotRouted),
        }
    };
    Answers(slots.into_iter().map(answer_for).collect())
}

/// Trims one reply of `SCAN`, which began in `slot`, to the contiguous range of owned slots that contains `slot`. If
/// the scan has reached the end of that range, the returned cursor points to the first slot after the range. The group
/// that owns that slot then continues the scan.
fn clip_scan_page(owned: &SlotSet, slot: u16, cursor: u64, mut keys: Vec<Bytes>) -> Answer {
    let end = owned.ranges().find(|slots| slots.contains(&slot)).map_or(SLOTS, |slots| slots.end);
    keys.retain(|key| key_slot(key) < end);

    // Cursor 0 means that a scan is finished, so after the last slot the cursor wraps to 0.
    let is_within_range = (1..u64::from(end) * CURSORS_PER_SLOT).contains(&cursor);
    let cursor = if is_within_range { cursor } else { u64::from(end % SLOTS) * CURSORS_PER_SLOT };
    Answer::Page { cursor, keys }
}
