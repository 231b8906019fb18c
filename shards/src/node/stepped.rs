//! A group of the program without a node around it, which the simulation steps one entry at a time.

use std::sync::Arc;

use oarlock_kvserver::sharding::{Scope, scope_of};
use oarlock_kvserver::{Answer, Batch, ClientId, KvMachine, Op, OpError, Stamp};
use oarlock_raft::Index;
use oarlock_rpc::codec;

use super::messages::{ShardCommand, ShardOutput};
use super::shard_state::GroupShardState;
use super::view::SharedView;
use crate::config::GroupId;
use crate::group::messages::{Command, Output, Request, Response};

/// A store with the shard state of a node, behind the messages of a [`Group`](crate::Group).
pub struct NodeGroup {
    /// The store. Its snapshots include the shard state.
    pub store: KvMachine,
    group: GroupId,
    view: Arc<SharedView>,
}

impl NodeGroup {
    /// A group that owns no slots. Its id must be above that of the first group.
    pub fn new(group: GroupId) -> Self {
        let view = SharedView::unwatched();
        let mut store = KvMachine::default();
        store.set_shard_state(GroupShardState::new(group, Arc::clone(&view)));
        Self { store, group, view }
    }

    /// Whether the group serves `slot`.
    pub fn owns(&self, slot: u16) -> bool {
        self.view.get().owned.get(&self.group).is_some_and(|owned| owned.contains(slot))
    }

    /// Applies a step or a request of one slot, as the entry at `index`. Pops note deliveries.
    pub fn apply(&mut self, index: Index, stamp: Stamp, command: Command) -> Output {
        let mut batch = Batch::default();
        batch.notes_deliveries = true;
        let mut routed = |ops: Vec<Op>, request_id| {
            batch.push(ops.len(), false);
            let ops = ops.into_iter().map(|op| (slot_of(&op), op)).collect();
            ShardCommand::Ops { ops, request_id }
        };
        let command = match command {
            Command::Step(slot_move, step) => ShardCommand::Step(slot_move, step),
            Command::Request(Request::Read(ops)) => routed(ops, None),
            Command::Request(Request::Write(id, ops)) => routed(ops, Some(id)),
            other => panic!("a node's group takes no {other:?}"),
        };

        let call = codec::encode(&command).expect("the command fits into an entry");
        let mut ops = vec![Op::Sharded { writes: true, call: call.into() }];
        if self.store.level() >= Batch::LEVEL {
            ops.push(Op::Batch(batch));
        }
        let client = ClientId { born: 0, nonce: 0 };
        let mut request = oarlock_kvserver::Request { client, seq: index, acked_below: index, ops };
        request.stamp(stamp);

        match self.store.apply_at(index, request).as_deref() {
            Ok([Answer::Bytes(output)]) => output_of(output),
            other => panic!("{command:?} is answered with {other:?}"),
        }
    }
}

fn slot_of(op: &Op) -> u16 {
    match scope_of(op) {
        Ok(Scope::Slot(slot)) => slot,
        scope => panic!("{op:?} is not of one slot, but of {scope:?}"),
    }
}

fn output_of(encoded: &[u8]) -> Output {
    let response = match codec::decode(encoded) {
        Ok(ShardOutput::Progress(progress)) => return Output::Progress(progress),
        Ok(ShardOutput::Answers(answers)) if answers[0] == Answer::Error(OpError::NotRouted) => {
            Response::NotOwner
        }
        Ok(ShardOutput::Answers(answers)) => Response::Answers(answers),
        Ok(ShardOutput::Failed(error)) => Response::Failed(error),
        other => panic!("neither a step nor a request is answered with {other:?}"),
    };
    Output::Response(response)
}
