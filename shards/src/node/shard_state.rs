//! The shard state: the part of a group's state machine that decides which operations reach the
//! store, and that applies the steps of moves. Like the store, it depends on the log alone.
//!
//! A move must preserve three things besides keys and values:
//!
//! - **Expiry.** A key travels with its remaining time to live. A key that expires during the move
//!   is sent as deleted, so it cannot come back.
//! - **Watches.** A transaction fails if the slot of a watched key has moved.
//! - **Fencing numbers.** The new owner's numbers continue above those of the old owner.

use std::iter;
use std::sync::Arc;

use oarlock_kvserver::sharding::{
    CHUNKS, CURSORS_PER_SLOT, Key, Scope, ShardCall, ShardState, Sharding, scope_of,
};
use oarlock_kvserver::{Answer, Answers, Batch, Bytes, KvMachine, Op, OpError, key_slot};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use super::controller::ControllerState;
use super::messages::{FIRST, ShardCommand, ShardOutput};
use super::view::SharedView;
use crate::config::GroupId;
use crate::error::Error;
use crate::group::messages::{MoveProgress, Step};
use crate::group::ownership::Ownership;
use crate::group::pages::GroupData;
use crate::mistake::mistake;
use crate::placement::Move;
use crate::sessions::{RequestId, SESSIONS_MAX, Sessions};
use crate::slots::{SLOTS, SlotSet};

/// Each group numbers its watches within a range of its own, which is this many bits wide. So the
/// new owner of a slot never mistakes a watch from the old owner for one of its own.
const WATCH_BITS: u32 = 44;

/// The shard state of one member of a group. The member's store calls it for every `Op::Sharded`.
#[derive(Debug)]
pub(super) struct GroupShardState {
    state: GroupState,
    /// Where changes of ownership and placement are published to the other threads of the node.
    view: Arc<SharedView>,
}

/// The replicated part of the shard state, which is saved as an extension of the store's snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GroupState {
    pub(super) ownership: Ownership,
    /// The sessions of clerks. A node's router needs no session here: it retries at the same group
    /// until it has an answer, and a session of that group's store deduplicates the retries.
    sessions: Sessions,
    /// The fencing number of a log entry is the entry's index plus this offset.
    pub(super) index_offset: u64,
    /// Used in the first group only.
    pub(super) controller: ControllerState,
}

impl Wire for GroupState {}

impl GroupState {
    /// The state of a new group. The first group owns all slots, and any other group none.
    fn new(group: GroupId) -> Self {
        let mut ownership = Ownership::new(group);
        ownership.owned.set(&(0..SLOTS), group == FIRST);
        Self {
            ownership,
            sessions: Sessions::new(SESSIONS_MAX),
            index_offset: 0,
            controller: ControllerState::new(),
        }
    }

    /// Encodes the state as a snapshot extension. The extension is empty if the cluster has never
    /// been sharded, so that its snapshots equal those of a store without a shard state.
    fn to_extension(&self) -> Vec<u8> {
        if self.ownership.group == FIRST && self.controller.is_initial() && self.index_offset == 0 {
            return Vec::new();
        }
        codec::of_state(|| codec::encode(self)).expect("a state has no size limit")
    }

    /// The inverse of [`to_extension`](Self::to_extension).
    pub(super) fn from_extension(extension: &[u8]) -> Result<Self, String> {
        if extension.is_empty() {
            return Ok(Self::new(FIRST));
        }
        codec::of_state(|| codec::decode(extension)).map_err(|error| error.to_string())
    }

    /// Applies the command in the log entry at `index`.
    fn apply(
        &mut self,
        store: &mut KvMachine,
        index: u64,
        command: ShardCommand,
        batch: Option<&Batch>,
    ) -> ShardOutput {
        match command {
            ShardCommand::Ops { ops, request_id } => {
                self.apply_ops(store, index, ops, batch, request_id)
            }
            ShardCommand::Broadcast(op) => self.apply_broadcast(store, index, op, batch),
            ShardCommand::Step(slot_move, step) => {
                ShardOutput::Progress(self.apply_step(store, index, &slot_move, step))
            }
            ShardCommand::Change { settled, change, members } => {
                match self.controller.begin_change(store, settled, change, &members) {
                    Ok(()) => self.placement(),
                    Err(error) => ShardOutput::Failed(error),
                }
            }
            ShardCommand::Settle(num) => {
                self.controller.settle(num);
                ShardOutput::Progress(MoveProgress::Done)
            }
            ShardCommand::Placement => self.placement(),
            ShardCommand::AdoptSettings(settings) => {
                store.adopt_settings(settings);
                ShardOutput::Progress(MoveProgress::Done)
            }
        }
    }

    fn placement(&self) -> ShardOutput {
        ShardOutput::Placement(self.controller.placement.clone())
    }

    fn apply_ops(
        &mut self,
        store: &mut KvMachine,
        index: u64,
        ops: Vec<(u16, Op)>,
        batch: Option<&Batch>,
        request_id: Option<RequestId>,
    ) -> ShardOutput {
        let owned = &self.ownership.owned;
        let first_slot = ops.first().map(|(slot, _)| *slot);
        let execute = || execute_owned(owned, ops, batch, |ops| store.execute_at(index, ops));

        // Only the owner of the slot records a clerk's request in its session. Elsewhere the
        // request is not executed, and the router will send it again with the same id.
        let answers = match (request_id, first_slot) {
            (Some(id), Some(slot)) if owned.contains(slot) => {
                self.sessions
                    .try_once(id, slot, execute, |answers| is_postponed_trial(batch, answers))
            }
            _ => Ok(execute()),
        };
        answers.map_or(ShardOutput::Failed(Error::UnknownResult), ShardOutput::Answers)
    }

    fn apply_broadcast(
        &self,
        store: &mut KvMachine,
        index: u64,
        op: Op,
        batch: Option<&Batch>,
    ) -> ShardOutput {
        // During a move, a flush would miss the keys that are on their way to the other group.
        if scope_of(&op) == Ok(Scope::AllKeys) && self.ownership.moving().next().is_some() {
            let answer = Answer::Error(OpError::NotRouted);
            return ShardOutput::Broadcast { owned: SlotSet::default(), answer };
        }

        let settings_before = store.settings().clone();
        let answer = store.execute_at(index, &alone(op, batch))[0].clone();
        if store.settings().is_newer_than(&settings_before) {
            return ShardOutput::Configured { answer, settings: store.settings().clone() };
        }
        ShardOutput::Broadcast { owned: self.ownership.owned.clone(), answer }
    }

    /// Applies a step of a move, and keeps fencing numbers and watches correct across the move.
    fn apply_step(
        &mut self,
        store: &mut KvMachine,
        index: u64,
        slot_move: &Move,
        step: Step,
    ) -> MoveProgress {
        if let Step::Install(page) = &step {
            let offset_needed = page.fencing_number.saturating_sub(index);
            self.index_offset = self.index_offset.max(offset_needed);
        }

        let was_owner = self.ownership.owned.contains(slot_move.slots.start);
        let data = GroupData { index, store, sessions: &mut self.sessions };
        let mut progress = self.ownership.apply_step(slot_move, step, data);
        let is_owner = self.ownership.owned.contains(slot_move.slots.start);

        if let MoveProgress::Exported(page) = &mut progress {
            page.fencing_number = index.saturating_add(self.index_offset);
        }
        if was_owner != is_owner {
            let first_watch_number = (self.ownership.group.0 - 1) << WATCH_BITS;
            store.reset_watches(slot_move.slots.clone(), first_watch_number);
        }
        progress
    }

    /// Corrects the store's `answer` to the broadcast read `op`. During a move the store also holds
    /// keys that the group does not serve, and those must be neither counted nor listed.
    fn hide_foreign_keys(&self, store: &KvMachine, op: &Op, answer: &mut Answer) {
        let owned = &self.ownership.owned;
        match (op, answer) {
            (Op::DbSize, Answer::Integer(count)) => {
                for slots in self.ownership.moving().filter(|slots| owned.contains_none(slots)) {
                    let records = store.keyspace().moving_records(slots.clone(), None);
                    let foreign_keys = records.map_while(|(key, _)| key.of_client()).count() as u64;
                    *count -= foreign_keys.cast_signed();
                }
            }
            (_, Answer::List(keys)) => {
                keys.retain(|key| key.as_ref().is_some_and(|key| owned.contains(key_slot(key))));
            }
            _ => {}
        }
    }
}

/// Passes the operations whose slots are `owned` to `execute`, and returns an answer for each of
/// `ops`. An operation on any other slot is answered with `NotRouted`.
fn execute_owned(
    owned: &SlotSet,
    ops: Vec<(u16, Op)>,
    batch: Option<&Batch>,
    execute: impl FnOnce(&[Op]) -> Answers,
) -> Answers {
    let slots: Vec<u16> = ops.iter().map(|(slot, _)| *slot).collect();
    let mut owned_ops: Vec<Op> =
        ops.into_iter().filter(|(slot, _)| owned.contains(*slot)).map(|(_, op)| op).collect();
    if let Some(batch) = batch {
        let positions: Vec<usize> =
            (0..slots.len()).filter(|at| owned.contains(slots[*at])).collect();
        owned_ops.push(Op::Batch(batch.select(&positions)));
    }

    let owned_answers = execute(&owned_ops);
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

/// The request for a single operation.
fn alone(op: Op, batch: Option<&Batch>) -> Vec<Op> {
    iter::once(op).chain(batch.cloned().map(Op::Batch)).collect()
}

/// Limits a page of `SCAN` to the owned range that contains `slot`, where the page began. If the
/// page reached the end of that range, its cursor points to the next slot, whose owner continues
/// the scan.
fn clip_scan_page(owned: &SlotSet, slot: u16, cursor: u64, mut keys: Vec<Bytes>) -> Answer {
    let end = owned.ranges().find(|slots| slots.contains(&slot)).map_or(SLOTS, |slots| slots.end);
    keys.retain(|key| key_slot(key) < end);

    // Cursor 0 means that a scan is finished, so after the last slot the cursor wraps to 0.
    let is_within_range = (1..u64::from(end) * CURSORS_PER_SLOT).contains(&cursor);
    let cursor = if is_within_range { cursor } else { u64::from(end % SLOTS) * CURSORS_PER_SLOT };
    Answer::Page { cursor, keys }
}

fn is_postponed_trial(batch: Option<&Batch>, answers: &[Answer]) -> bool {
    batch.is_some_and(|batch| batch.is_postponed_trial(answers))
}

/// Wraps `output` into the answer to an `Op::Sharded`. The postponement of a trial stays unwrapped,
/// because the store and its leader act on it.
fn encode_output(output: &ShardOutput, batch: Option<&Batch>) -> Answer {
    if is_postponed_trial(batch, output.answers()) {
        return Answer::Error(OpError::NeedsTurn);
    }
    match codec::encode(output) {
        Ok(bytes) => Answer::Bytes(bytes.into()),
        Err(_) => Answer::Error(OpError::AnswerTooLarge),
    }
}

impl GroupShardState {
    /// The shard state of a new member of `group`.
    pub(super) fn new(group: GroupId, view: Arc<SharedView>) -> Box<Self> {
        Box::new(Self { state: GroupState::new(group), view })
    }

    /// The shard state of a first group into which all other groups have been merged.
    pub(super) fn of_merged(index_offset: u64, view: Arc<SharedView>) -> Box<Self> {
        Box::new(Self { state: GroupState { index_offset, ..GroupState::new(FIRST) }, view })
    }

    /// Copies the group's slots into the node's view. The first group also copies its placement,
    /// and wakes the supervisor if the placement has changed.
    fn publish(&self) {
        let GroupState { ownership, controller, .. } = &self.state;
        let mut is_new_placement = false;
        self.view.update(|view| {
            view.owned.insert(ownership.group, ownership.owned.clone());

            is_new_placement =
                ownership.group == FIRST && view.placement.as_ref() != Some(&controller.placement);
            if is_new_placement {
                view.placement = Some(controller.placement.clone());
                view.last_group = controller.last_group;
            }
        });

        if is_new_placement {
            self.view.wake_supervisor();
        }
    }
}

impl ShardState for GroupShardState {
    fn apply(&mut self, store: &mut KvMachine, index: u64, call: ShardCall<'_>) -> Answer {
        let Ok(command) = codec::decode(call.command) else { return Answer::Nil };
        let is_from_client =
            matches!(command, ShardCommand::Ops { .. } | ShardCommand::Broadcast(_));

        let output = self.state.apply(store, index, command, call.batch);
        if !is_from_client {
            self.publish();
        }
        encode_output(&output, call.batch)
    }

    fn read(
        &self,
        store: &KvMachine,
        read: &dyn Fn(&[Op]) -> Answers,
        call: ShardCall<'_>,
    ) -> Answer {
        let Some(command) = codec::decode(call.command).ok().filter(ShardCommand::is_read) else {
            return Answer::Nil;
        };

        let owned = &self.state.ownership.owned;
        let output = match command {
            ShardCommand::Ops { ops, .. } => {
                ShardOutput::Answers(execute_owned(owned, ops, call.batch, read))
            }
            ShardCommand::Broadcast(op) => {
                let mut answer = read(&alone(op.clone(), call.batch))[0].clone();
                self.state.hide_foreign_keys(store, &op, &mut answer);
                ShardOutput::Broadcast { owned: owned.clone(), answer }
            }
            // The only other read is `Placement`.
            _ => self.state.placement(),
        };
        encode_output(&output, call.batch)
    }

    fn note(&mut self, keys: &[Key]) {
        for key in keys {
            if key.space() == CHUNKS && mistake!(MissesChangedChunks) {
                continue;
            }
            if let Some(dirty_keys) = self.state.ownership.dirty_keys_of(key.slot()) {
                dirty_keys.mark(key);
            }
        }
    }

    fn sharding(&self) -> Sharding {
        let GroupState { ownership, controller, index_offset, .. } = &self.state;
        let foreign_slots = ownership.foreign().filter(|_| !mistake!(ChangesForeignSlots));
        Sharding {
            is_on: ownership.group != FIRST || controller.placement.groups().len() > 1,
            index_offset: *index_offset,
            slots_held: ownership.slots_held(),
            foreign_slots: foreign_slots.cloned().collect(),
        }
    }

    fn snapshot_extension(&self) -> Vec<u8> {
        self.state.to_extension()
    }

    fn restore(&mut self, extension: &[u8]) -> Result<(), String> {
        let group = self.state.ownership.group;
        let state = GroupState::from_extension(extension)?;
        if state.ownership.group != group {
            return Err(format!("it is of {}, not of {group}", state.ownership.group));
        }

        self.state = state;
        self.publish();
        Ok(())
    }
}
