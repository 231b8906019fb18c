//! A node's group state machines without the node, so that simulations can apply one entry at a time.

use std::sync::Arc;

use oarlock_kvserver::sharding::{Scope, ShardState, scope_of, with_batch};
use oarlock_kvserver::{Answer, Batch, ClientId, KvMachine, Level, Op, OpError};
use oarlock_raft::Index;
use oarlock_rpc::codec;

use super::messages::{ShardCommand, ShardOutput};
use super::shard_state::{GroupShardState, NodeGroupState};
use super::view::SharedView;
use crate::config::{Change, Config, FIRST, GroupId};
use crate::controller::cluster::{ClusterController, GroupChange};
use crate::group::messages::{Command, MoveProgress, Output, Request, Response};
use crate::group::state::GroupState;
use crate::placement::Move;
use crate::replicas::desired::PLACED_BY_CONTROLLER;
use crate::replicas::plan::Action;
use crate::sessions::SESSIONS_MAX;

/// What the shard state of one store publishes to its node.
pub struct GroupView {
    group: GroupId,
    view: Arc<SharedView>,
}

impl GroupView {
    /// Creates an empty store at feature level 2 for a replica of `group`, and the `GroupView` that shows its state.
    /// The controller divides the slots into only `shards` shards, so that a configuration change needs few moves.
    pub fn with_store(group: GroupId, shards: u16) -> (Self, KvMachine) {
        Self::with_store_at(Level::TWO, group, shards, SESSIONS_MAX)
    }

    /// Like [`with_store`](Self::with_store), at `level` and with room for `sessions_max` clerks.
    pub fn with_store_at(
        level: Level,
        group: GroupId,
        shards: u16,
        sessions_max: usize,
    ) -> (Self, KvMachine) {
        let settled = Config::new(shards)
            .and_then(|empty| empty.changed(&Change::join(FIRST, ["all nodes"])))
            .expect("the number of shards is valid");
        let mut controller = ClusterController::new();
        // Raise the configuration's number. A controller with the initial number is taken to be in its default state
        // and is left out of snapshots, which would lose the custom number of shards.
        controller.placement.settled = settled.with_num(settled.num() + 1);

        let view = SharedView::unwatched();
        let mut shard_state =
            GroupShardState::with_controller(group, controller, Arc::clone(&view));
        limit_sessions(&mut shard_state, sessions_max);

        let mut store = KvMachine::default();
        store.set_shard_state(shard_state);
        let raise = oarlock_kvserver::Request::raise_level(level);
        store.apply_at(0, raise).expect("a raise is not refused");
        (Self { group, view }, store)
    }

    /// Whether the group serves `slot`.
    pub fn owns(&self, slot: u16) -> bool {
        self.view.get().owned.get(&self.group).is_some_and(|owned| owned.contains(slot))
    }

    /// The controller's state, if the group is the first.
    pub fn controller(&self) -> Arc<ClusterController> {
        Arc::clone(&self.view.get().controller)
    }
}

/// Limits the session table of a new `shard_state` to `sessions_max` entries. There is no setter for the limit, so this
/// edits a snapshot of the state and restores it.
fn limit_sessions(shard_state: &mut GroupShardState, sessions_max: usize) {
    let mut state = NodeGroupState::from_extension(&shard_state.snapshot_extension())
        .expect("a shard state reads its own snapshot");
    let ownership = state.group.ownership;
    state.group = GroupState::new(ownership.group, sessions_max);
    state.group.ownership = ownership;

    let extension = codec::encode(&state).expect("a new state is small");
    shard_state.restore(&extension).expect("the state is of the same group");
}

/// A command for the shard state of a group.
#[derive(Debug)]
pub struct ShardRequest(ShardCommand);

impl ShardRequest {
    /// A step of a move, or a clerk's request of one slot.
    pub fn from_command(command: Command) -> Self {
        let routed = |ops: Vec<Op>, request_id| {
            let ops = ops.into_iter().map(|op| (slot_of(&op), op)).collect();
            ShardCommand::Ops { ops, request_id }
        };
        Self(match command {
            Command::Step(slot_move, step) => ShardCommand::Step(slot_move, step),
            Command::Request(Request::Read(ops)) => routed(ops, None),
            Command::Request(Request::Write(id, ops)) => routed(ops, Some(id)),
            other => panic!("a node's group does not accept {other:?}"),
        })
    }

    /// An operator's `change` of configuration `settled`.
    pub fn from_change(settled: u64, change: GroupChange) -> Self {
        Self(ShardCommand::Change {
            settled,
            change,
            members: vec![PLACED_BY_CONTROLLER.to_owned()],
        })
    }

    /// Converts a planner's `action` into a command for group 1. `controller` is the state from which the action was
    /// planned. Returns `None` if the action is a Raft membership change rather than a command.
    pub fn from_action(controller: &ClusterController, action: &Action) -> Option<Self> {
        ShardCommand::from_action(controller, action).map(Self)
    }

    /// The command with which a migrator reports the outcome of configuration `num`. If `kept` is `None`, all moves
    /// have finished. Otherwise the change was rolled back, and `kept` lists the moves that were cancelled.
    pub fn from_report(num: u64, kept: Option<Vec<Move>>) -> Self {
        Self(
            kept.map_or(ShardCommand::Settle(num), |kept| ShardCommand::SettleWithdrawn {
                num,
                kept,
            }),
        )
    }

    /// Whether the command needs no log entry.
    pub fn is_read(&self) -> bool {
        self.0.is_read()
    }

    /// Wraps this command in a request to the store, for the log entry at `index`. The request uses the index as its
    /// sequence number, so the store treats every entry as a new request and does not deduplicate retries.
    pub fn to_entry(&self, index: Index) -> oarlock_kvserver::Request {
        let ops = self.0.to_action().expect("the command fits into an entry").into_ops();
        let client = ClientId { born: 0, nonce: 0 };
        oarlock_kvserver::Request { client, seq: index, acked_below: index, ops }
    }

    /// Like [`to_entry`](Self::to_entry), as a batch whose pops record leases on their elements.
    pub fn to_batch(&self, index: Index) -> oarlock_kvserver::Request {
        let mut batch = Batch::default();
        batch.takes_leases = true;
        if let ShardCommand::Ops { ops, .. } = &self.0 {
            batch.push(ops.len(), false);
        }

        let mut entry = self.to_entry(index);
        entry.ops = with_batch(entry.ops, Some(batch));
        entry
    }

    /// The step of a move or the clerk's write in `entry`, if the entry holds one.
    pub fn command_in(entry: &oarlock_kvserver::Request) -> Option<Command> {
        let Op::Sharded { call, .. } = entry.ops.first()? else { return None };
        match codec::decode::<ShardCommand>(call).ok()? {
            ShardCommand::Step(slot_move, step) => Some(Command::Step(slot_move, step)),
            ShardCommand::Ops { ops, request_id } => {
                let ops = ops.into_iter().map(|(_, op)| op).collect();
                Some(Command::Request(Request::Write(request_id?, ops)))
            }
            _ => None,
        }
    }

    /// Decodes the store's `answers` to a request. A change that the controller accepts is reported as done.
    pub fn output_of(answers: &[Answer]) -> Output {
        let [Answer::Bytes(encoded)] = answers else {
            panic!("{answers:?} is not an answer from a shard state")
        };
        let response = match codec::decode(encoded) {
            Ok(ShardOutput::Progress(progress)) => return Output::Progress(progress),
            Ok(ShardOutput::Placement(_)) => return Output::Progress(MoveProgress::Done),
            Ok(ShardOutput::Answers(answers))
                if answers[0] == Answer::Error(OpError::NotRouted) =>
            {
                Response::NotOwner
            }
            Ok(ShardOutput::Answers(answers)) => Response::Answers(answers),
            Ok(ShardOutput::Failed(error)) => Response::Failed(error),
            other => panic!("unexpected answer from a shard state: {other:?}"),
        };
        Output::Response(response)
    }
}

fn slot_of(op: &Op) -> u16 {
    match scope_of(op) {
        Ok(Scope::Slot(slot)) => slot,
        scope => panic!("{op:?} must use exactly one slot, but its scope is {scope:?}"),
    }
}
