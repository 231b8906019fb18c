//! The groups of the program without a node around them, which the simulations step one entry at a time.

use std::sync::Arc;

use oarlock_kvserver::sharding::{Scope, scope_of, with_batch};
use oarlock_kvserver::{Answer, Batch, ClientId, KvMachine, Level, Op, OpError, Stamp};
use oarlock_raft::Index;
use oarlock_rpc::codec;

use super::messages::{ShardCommand, ShardOutput};
use super::shard_state::GroupShardState;
use super::view::SharedView;
use crate::config::{Change, Config, FIRST, GroupId};
use crate::controller::cluster::{ClusterController, GroupChange};
use crate::group::messages::{Command, MoveProgress, Output, Request, Response};
use crate::placement::Move;
use crate::replicas::desired::PLACED_BY_CONTROLLER;
use crate::replicas::plan::Action;

/// What the shard state of one store publishes to its node.
pub struct GroupView {
    group: GroupId,
    view: Arc<SharedView>,
}

impl GroupView {
    /// The empty store of a replica of `group`, at level 2, and its view. The controller divides the slots
    /// into only `shards` shards, so that a change has few moves.
    pub fn with_store(group: GroupId, shards: u16) -> (Self, KvMachine) {
        let settled = Config::new(shards)
            .and_then(|empty| empty.changed(&Change::join(FIRST, ["all nodes"])))
            .expect("the number of shards is valid");
        let mut controller = ClusterController::new();
        // A snapshot leaves out a controller whose configuration has the initial number.
        controller.placement.settled = settled.with_num(settled.num() + 1);

        let view = SharedView::unwatched();
        let mut store = KvMachine::default();
        store.set_shard_state(GroupShardState::with_controller(
            group,
            controller,
            Arc::clone(&view),
        ));
        let raise = oarlock_kvserver::Request::raise_level(Level::TWO);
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

/// A command for the shard state of a group.
#[derive(Debug)]
pub struct ShardRequest(ShardCommand);

impl ShardRequest {
    /// A step of a move, or a clerk's request of one slot.
    pub fn of_command(command: Command) -> Self {
        let routed = |ops: Vec<Op>, request_id| {
            let ops = ops.into_iter().map(|op| (slot_of(&op), op)).collect();
            ShardCommand::Ops { ops, request_id }
        };
        Self(match command {
            Command::Step(slot_move, step) => ShardCommand::Step(slot_move, step),
            Command::Request(Request::Read(ops)) => routed(ops, None),
            Command::Request(Request::Write(id, ops)) => routed(ops, Some(id)),
            other => panic!("a node's group takes no {other:?}"),
        })
    }

    /// An operator's `change` of configuration `settled`.
    pub fn of_change(settled: u64, change: GroupChange) -> Self {
        Self(ShardCommand::Change {
            settled,
            change,
            members: vec![PLACED_BY_CONTROLLER.to_owned()],
        })
    }

    /// The command for an `action` that was planned from `controller`, if the action is one for the
    /// controller.
    pub fn of_action(controller: &ClusterController, action: &Action) -> Option<Self> {
        ShardCommand::of_action(controller, action).map(Self)
    }

    /// The report of a migrator that has finished configuration `num`, or has withdrawn the moves `kept`.
    pub fn of_report(num: u64, kept: Option<Vec<Move>>) -> Self {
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

    /// The store's request for the entry at `index`. No session keeps it from being executed twice.
    pub fn to_entry(&self, index: Index) -> oarlock_kvserver::Request {
        let ops = self.0.to_action().expect("the command fits into an entry").into_ops();
        let client = ClientId { born: 0, nonce: 0 };
        oarlock_kvserver::Request { client, seq: index, acked_below: index, ops }
    }

    /// What the store's `answers` to a request say. A change that the controller accepts counts as done.
    pub fn output_of(answers: &[Answer]) -> Output {
        let [Answer::Bytes(encoded)] = answers else { panic!("{answers:?} are of no shard state") };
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
            other => panic!("no request here is answered with {other:?}"),
        };
        Output::Response(response)
    }
}

/// A store with the shard state of a node, behind the messages of a [`Group`](crate::Group).
pub struct NodeGroup {
    /// The store. Its snapshots include the shard state.
    pub store: KvMachine,
    view: GroupView,
}

impl NodeGroup {
    /// A group that owns no slots. Its id must be above that of the first group.
    pub fn new(group: GroupId) -> Self {
        let view = SharedView::unwatched();
        let mut store = KvMachine::default();
        store.set_shard_state(GroupShardState::new(group, Arc::clone(&view)));
        Self { store, view: GroupView { group, view } }
    }

    /// Whether the group serves `slot`.
    pub fn owns(&self, slot: u16) -> bool {
        self.view.owns(slot)
    }

    /// Applies a step or a request of one slot, as the entry at `index`. Pops note deliveries.
    pub fn apply(&mut self, index: Index, stamp: Stamp, command: Command) -> Output {
        let command = ShardRequest::of_command(command);
        let mut request = command.to_entry(index);
        if self.store.level() >= Batch::LEVEL {
            let mut batch = Batch::default();
            batch.notes_deliveries = true;
            if let ShardCommand::Ops { ops, .. } = &command.0 {
                batch.push(ops.len(), false);
            }
            request.ops = with_batch(request.ops, Some(batch));
        }
        request.stamp(stamp);

        let answers = self.store.apply_at(index, request);
        ShardRequest::output_of(
            &answers.unwrap_or_else(|it| panic!("{command:?} is refused: {it:?}")),
        )
    }
}

fn slot_of(op: &Op) -> u16 {
    match scope_of(op) {
        Ok(Scope::Slot(slot)) => slot,
        scope => panic!("{op:?} is not of one slot, but of {scope:?}"),
    }
}
