//! The shard state: the [`GroupState`] that a node runs in front of a group's store, plus the controller in group 1.
//!
//! Like the store, it is deterministic and depends only on the log.
//!
//! A move must preserve three things besides keys and values:
//!
//! - **Expiry.** A key travels with its remaining time to live. If a key expires while the old group still serves its
//!   slot, its deletion is sent to the new group, so the key cannot reappear there.
//! - **Watches.** A transaction fails if the slot of a watched key has moved.
//! - **Fencing numbers.** These are the increasing tokens that lock holders get. The new owner's numbers continue above
//!   those of the old owner.

use std::iter;
use std::sync::Arc;

use oarlock_kvserver::sharding::{
    CommandCheck, CommandOps, Key, Scope, ShardCall, ShardState, Sharding, scope_of, with_batch,
};
use oarlock_kvserver::{
    Answer, Answers, Batch, KvMachine, Level, NodeMistake, Op, OpError, key_slot,
};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use super::command_check::check_command;
use super::messages::{InPlace, ShardCommand, ShardOutput};
use super::view::SharedView;
use crate::config::{FIRST, GroupId};
use crate::controller::cluster::{ClusterController, ControllerState};
use crate::error::Error;
use crate::group::messages::{MoveProgress, Step};
use crate::group::state::GroupState;
use crate::mistake::mistake;
use crate::placement::Move;
use crate::sessions::SESSIONS_MAX;
use crate::slots::{SLOTS, SlotSet, Slots};

/// Each group takes the numbers that identify its `WATCH`es from a separate range, which is this many bits wide. So
/// after a slot migration, the new owner never mistakes a watch that the old owner created for one of its own.
const WATCH_BITS: u32 = 44;

/// The shard state of one member of a group. The member's store passes it every [`ShardCall`].
#[derive(Debug)]
pub(super) struct GroupShardState {
    state: NodeGroupState,
    /// Where changes of ownership and placement are published to the other threads of the node.
    view: Arc<SharedView>,
}

/// The replicated part of the shard state, which is saved as an extension of the store's snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeGroupState {
    pub(super) group: GroupState,
    /// The offset that is added to the index of a log entry to get the fencing token for a lock acquired in that entry.
    /// It is raised when slots arrive from another group, so that tokens never decrease.
    pub(super) index_offset: u64,
    /// Used in the first group only.
    pub(super) controller: ClusterController,
}

impl Wire for NodeGroupState {}

/// A marker byte for the snapshot extension, the part of a snapshot that holds the `NodeGroupState`. The extension of
/// group 1 begins with this byte if its controller has a non-default [`ControllerState`].
///
/// The marker is followed by the length of the encoded `ControllerState` (4 bytes, little-endian), then by the encoded
/// `ControllerState`, and then by the rest of the extension in the format of feature level 1.
const WITH_CONTROLLER_STATE: u8 = NodeGroupState::SCHEMA + 1;

impl NodeGroupState {
    /// The state of a new group. The first group owns all slots, and any other group none.
    fn new(group: GroupId) -> Self {
        let mut state = GroupState::new(group, SESSIONS_MAX);
        state.ownership.owned.set(&(0..SLOTS), group == FIRST);
        Self { group: state, index_offset: 0, controller: ClusterController::new() }
    }

    /// Encodes the state as a snapshot extension. The extension is empty if the cluster has never
    /// been sharded, so that its snapshots equal those of a store without a shard state.
    fn to_extension(&self) -> Vec<u8> {
        if self.group.ownership.group == FIRST
            && self.controller.is_initial()
            && self.index_offset == 0
        {
            return Vec::new();
        }
        let state = codec::of_state(|| codec::encode(self)).expect("a state has no size limit");
        if *self.controller.state() == ControllerState::default() {
            return state;
        }
        let controller_state =
            codec::encode(self.controller.state()).expect("a desired placement is small");
        let len = (controller_state.len() as u32).to_le_bytes();
        [&[WITH_CONTROLLER_STATE][..], &len, &controller_state, &state].concat()
    }

    /// The inverse of [`to_extension`](Self::to_extension).
    pub(super) fn from_extension(extension: &[u8]) -> Result<Self, String> {
        let rest = match extension {
            [] => return Ok(Self::new(FIRST)),
            [WITH_CONTROLLER_STATE, rest @ ..] => rest,
            _ => return codec::of_state(|| codec::decode(extension)).map_err(|it| it.to_string()),
        };

        let (controller_state, state) = rest
            .split_first_chunk()
            .and_then(|(len, rest)| rest.split_at_checked(u32::from_le_bytes(*len) as usize))
            .ok_or("the controller's state is truncated")?;
        let mut state = Self::from_extension(state)?;
        state.controller.oversight =
            codec::decode(controller_state).map_err(|it| it.to_string())?;
        Ok(state)
    }

    /// Applies the command in the log entry at `index`.
    fn apply<B: AsRef<[u8]>>(
        &mut self,
        store: &mut KvMachine,
        index: u64,
        command: ShardCommand<Vec<(u16, Op<B>)>>,
        ShardCall { batch, entry, .. }: ShardCall<'_>,
    ) -> ShardOutput {
        match command {
            ShardCommand::Ops { ops, request_id } => {
                let answers = self.group.write((store, index, entry), ops, batch, request_id);
                answers.map_or(ShardOutput::Failed(Error::UnknownResult), ShardOutput::Answers)
            }
            ShardCommand::Broadcast(op) => self.apply_broadcast(store, index, op, batch),
            ShardCommand::Step(slot_move, step) => {
                ShardOutput::Progress(self.apply_step(store, index, &slot_move, step))
            }
            ShardCommand::Change { settled, change, members } => {
                let other_database = store.keyspace().other_database();
                let result =
                    self.controller.begin_change(settled, change, &members, other_database);
                self.placement_unless(result)
            }
            ShardCommand::Withdraw { settled, reason } => {
                let result = self.controller.withdraw(settled, reason);
                self.placement_unless(result)
            }
            ShardCommand::Reconcile { version, step } => {
                let result = self.controller.reconcile(version, step);
                self.placement_unless(result)
            }
            ShardCommand::SettleWithdrawn { num, kept } => {
                self.controller.settle_withdrawn(num, &kept);
                ShardOutput::Progress(MoveProgress::Done)
            }
            ShardCommand::Settle(num) => {
                self.controller.settle(num);
                ShardOutput::Progress(MoveProgress::Done)
            }
            ShardCommand::Placement => self.placement(),
            ShardCommand::Script(hash) => script_in(store, &hash),
            ShardCommand::AdoptSettings(settings) => {
                store.adopt_settings(settings);
                ShardOutput::Progress(MoveProgress::Done)
            }
        }
    }

    fn placement(&self) -> ShardOutput {
        ShardOutput::Placement(self.controller.placement.clone())
    }

    fn placement_unless(&self, result: Result<(), Error>) -> ShardOutput {
        result.map_or_else(ShardOutput::Failed, |()| self.placement())
    }

    fn apply_broadcast(
        &self,
        store: &mut KvMachine,
        index: u64,
        op: Op,
        batch: Option<&Batch>,
    ) -> ShardOutput {
        // Refuse a flush while this group takes part in a slot migration. The flush would miss the keys that are in
        // transit between the two groups.
        if scope_of(&op) == Ok(Scope::AllKeys) && self.group.ownership.moving().next().is_some() {
            let answer = Answer::Error(OpError::NotRouted);
            return ShardOutput::Broadcast { owned: SlotSet::default(), answer };
        }

        let is_on_settings = scope_of(&op) == Ok(Scope::Settings);
        let settings_before = store.settings().clone();
        let answer = store.execute_at(index, &alone(op, batch))[0].clone();

        // Tell the node which groups must receive the settings, even if this command changed nothing. The command may
        // be a retry, whose first attempt made the change but did not get it to every group.
        if is_on_settings && names_groups_of_settings(store.level()) && !is_error(&answer) {
            let groups = self.controller.groups().into_iter().skip(1);
            let groups = groups.filter(|group| self.controller.is_open(*group)).collect();
            return ShardOutput::ConfiguredFor {
                groups,
                answer,
                settings: store.settings().clone(),
            };
        }
        if store.settings().is_newer_than(&settings_before) {
            return ShardOutput::Configured { answer, settings: store.settings().clone() };
        }
        ShardOutput::Broadcast { owned: self.group.ownership.owned.clone(), answer }
    }

    /// Applies one step of a slot migration. It also ensures that the new owner's fencing tokens continue above the old
    /// owner's, and it invalidates the `WATCH`es on the slots when their owner changes.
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

        let was_owner = self.group.ownership.owned.contains(slot_move.slots.start);
        let mut progress = self.group.apply_step((store, index), slot_move, step);
        let is_owner = self.group.ownership.owned.contains(slot_move.slots.start);

        if let MoveProgress::Exported(page) = &mut progress {
            page.fencing_number = index.saturating_add(self.index_offset);
        }
        if was_owner != is_owner {
            let first_watch_number = (self.group.ownership.group.0 - 1) << WATCH_BITS;
            store.reset_watches(slot_move.slots.clone(), first_watch_number);
        }
        progress
    }

    /// Corrects the store's `answer` to a read of all keys, such as `DBSIZE` or `KEYS`. During a slot migration the
    /// store also holds keys that the group does not serve, and those must be neither counted nor listed.
    fn hide_foreign_keys(&self, store: &KvMachine, op: &Op, answer: &mut Answer) {
        let owned = &self.group.ownership.owned;
        match (op, answer) {
            (Op::DbSize, Answer::Integer(count)) => {
                for slots in
                    self.group.ownership.moving().filter(|slots| owned.contains_none(slots))
                {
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

/// Decodes the command in `call`, and checks its operations again against the store's current ACL. An operation that
/// its user is no longer permitted to run will not be executed.
fn command_of(call: ShardCall<'_>, store: &KvMachine) -> Option<ShardCommand> {
    let mut command: ShardCommand = codec::decode(call.command).ok()?;
    match (&mut command, call.callers) {
        (ShardCommand::Ops { ops, .. }, Some(callers)) => {
            store.keyspace().check_callers(callers, ops.iter_mut().map(|(_, op)| op), call.batch);
        }
        (ShardCommand::Broadcast(op), Some(callers)) => {
            store.keyspace().check_callers(callers, iter::once(op), call.batch);
        }
        _ => {}
    }
    Some(command)
}

/// Whether the result of a settings command lists the groups that must receive the settings. Up to level 2, the node
/// that received the command chooses those groups itself.
fn names_groups_of_settings(level: Level) -> bool {
    level > Level::TWO
}

fn is_error(answer: &Answer) -> bool {
    matches!(answer, Answer::Error(_))
        || matches!(answer, Answer::Reply(it) if it.starts_with(b"-"))
}

fn script_in(store: &KvMachine, hash: &[u8]) -> ShardOutput {
    ShardOutput::Script(store.keyspace().script(hash).map(Into::into))
}

/// The request for a single operation.
fn alone(op: Op, batch: Option<&Batch>) -> Vec<Op> {
    with_batch(vec![op], batch.cloned())
}

/// Encodes `output` as the answer to a [`ShardCall`].
///
/// A request is first tried with a small budget of work (a *fast attempt*). If it exceeded that budget, it must be run
/// again as a slow command. The answer is then a plain `NeedsSlowSlot` error rather than an encoded `output`, because the
/// store and its leader must recognise that case without decoding.
fn encode_output(output: &ShardOutput, batch: Option<&Batch>) -> Answer {
    if batch.is_some_and(|batch| batch.is_postponed_fast_attempt(output.answers())) {
        return Answer::Error(OpError::NeedsSlowSlot);
    }
    match codec::encode(output) {
        Ok(bytes) => Answer::Bytes(bytes.into()),
        Err(_) => Answer::Error(OpError::AnswerTooLarge),
    }
}

impl GroupShardState {
    fn apply_command<B: AsRef<[u8]>>(
        &mut self,
        store: &mut KvMachine,
        index: u64,
        command: ShardCommand<Vec<(u16, Op<B>)>>,
        call: ShardCall<'_>,
    ) -> Answer {
        let is_from_client =
            matches!(command, ShardCommand::Ops { .. } | ShardCommand::Broadcast(_));

        let changes_moves = matches!(
            command,
            ShardCommand::Change { .. }
                | ShardCommand::Settle(_)
                | ShardCommand::SettleWithdrawn { .. }
        );

        let output = self.state.apply(store, index, command, call);
        if changes_moves && self.state.group.ownership.group == FIRST {
            store.set_slots_in_motion(self.state.controller.placement.slots_in_motion());
        }
        if !is_from_client {
            self.publish();
        }
        encode_output(&output, call.batch)
    }

    /// The shard state of a new member of `group`.
    pub(super) fn new(group: GroupId, view: Arc<SharedView>) -> Box<Self> {
        Box::new(Self { state: NodeGroupState::new(group), view })
    }

    /// Like [`new`](Self::new), in a cluster that begins with this `controller`.
    pub(super) fn with_controller(
        group: GroupId,
        controller: ClusterController,
        view: Arc<SharedView>,
    ) -> Box<Self> {
        let shard_state =
            Self { state: NodeGroupState { controller, ..NodeGroupState::new(group) }, view };
        shard_state.publish();
        Box::new(shard_state)
    }

    /// The shard state of a first group into which all other groups have been merged.
    pub(super) fn after_merge(index_offset: u64, view: Arc<SharedView>) -> Box<Self> {
        Box::new(Self {
            state: NodeGroupState { index_offset, ..NodeGroupState::new(FIRST) },
            view,
        })
    }

    /// Publishes the slots that this group owns to the node's `SharedView`, where other threads read them. Group 1 also
    /// publishes the controller's state if it has changed, which wakes the threads that react to it.
    fn publish(&self) {
        let NodeGroupState { group: GroupState { ownership, .. }, controller, .. } = &self.state;
        let view = self.view.get();
        let group = ownership.group;
        let released = self.released_slots();
        if view.owned.get(&group) != Some(&ownership.owned)
            || view.released.get(&group) != Some(&released)
        {
            self.view.update(|view| {
                view.owned.insert(group, ownership.owned.clone());
                view.released.insert(group, released);
            });
        }
        if ownership.group == FIRST && *view.controller != *controller {
            self.view.set_controller(controller.clone());
        }
    }
}

impl ShardState for GroupShardState {
    fn apply(&mut self, store: &mut KvMachine, index: u64, call: ShardCall<'_>) -> Answer {
        // Rechecking the callers' permissions may modify operations, so it needs an owned copy of them.
        let answer = if call.callers.is_some_and(|it| it.are_older_than(store.settings().changes()))
        {
            command_of(call, store).map(|command| self.apply_command(store, index, command, call))
        } else {
            let command = codec::decode_as::<ShardCommand, InPlace<'_>>(call.command).ok();
            command.map(|command| self.apply_command(store, index, command, call))
        };
        // If the command cannot be decoded, the store decides whether to skip it or to stop the peer.
        answer.unwrap_or(Answer::Nil)
    }

    fn read(
        &self,
        store: &KvMachine,
        read: &dyn Fn(&[Op]) -> Answers,
        call: ShardCall<'_>,
    ) -> Answer {
        let Some(command) = command_of(call, store).filter(ShardCommand::is_read) else {
            return Answer::Nil;
        };

        let owned = &self.state.group.ownership.owned;
        let output = match command {
            ShardCommand::Ops { ops, .. } => {
                ShardOutput::Answers(self.state.group.read(read, ops, call.batch))
            }
            ShardCommand::Broadcast(op) => {
                let mut answer = read(&alone(op.clone(), call.batch))[0].clone();
                self.state.hide_foreign_keys(store, &op, &mut answer);
                ShardOutput::Broadcast { owned: owned.clone(), answer }
            }
            ShardCommand::Script(hash) => script_in(store, &hash),
            // The only other read is `Placement`.
            _ => self.state.placement(),
        };
        encode_output(&output, call.batch)
    }

    fn command_check(&self) -> CommandCheck {
        check_command
    }

    fn command_ops(&self) -> CommandOps {
        |command| match codec::decode::<ShardCommand>(command).ok()? {
            ShardCommand::Ops { ops, .. } => Some(ops.into_iter().map(|(_, op)| op).collect()),
            _ => None,
        }
    }

    fn note(&mut self, keys: &[Key]) {
        for key in keys {
            self.state.group.note(key);
        }
    }

    fn sharding(&self) -> Sharding {
        let NodeGroupState { group: GroupState { ownership, .. }, controller, index_offset } =
            &self.state;
        let foreign_slots = ownership.foreign().filter(|_| !mistake!(ChangesForeignSlots));
        Sharding {
            is_on: ownership.group != FIRST || controller.groups().len() > 1,
            index_offset: *index_offset,
            slots_held: ownership.slots_held(),
            foreign_slots: foreign_slots.cloned().collect(),
        }
    }

    fn group(&self) -> u64 {
        self.state.group.ownership.group.0
    }

    fn released_slots(&self) -> Vec<Slots> {
        let released = self.state.group.ownership.released();
        released.filter(|_| !NodeMistake::ExpiresAtBothGroups.is_made()).cloned().collect()
    }

    fn snapshot_extension(&self) -> Vec<u8> {
        self.state.to_extension()
    }

    fn restore(&mut self, extension: &[u8]) -> Result<(), String> {
        let group = self.state.group.ownership.group;
        let state = NodeGroupState::from_extension(extension)?;
        if state.group.ownership.group != group {
            return Err(format!("it belongs to {}, not to {group}", state.group.ownership.group));
        }

        if group == FIRST {
            self.view.note_skipped_groups(&state.controller);
        }
        self.state = state;
        self.publish();
        Ok(())
    }
}
