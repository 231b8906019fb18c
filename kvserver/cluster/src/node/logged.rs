//! Decodes the requests in a group's log, for a restore or for display. It handles both the plain requests of a cluster
//! with one group and the wrapped requests that the router sends in a sharded cluster.

use oarlock_keyspace::shown::ShownCommand;
use oarlock_kvserver::Op;
use oarlock_kvserver::sharding::{Action, Callers, LoggedRequest};
use oarlock_rpc::codec;

use super::messages::{InPlace, ShardCommand};
use crate::config::GroupId;
use crate::controller::cluster::GroupChange;
use crate::group::messages::Step;
use crate::placement::Move;
use crate::replicas::desired::PlacementStep;

/// A logged request that depends on, or must be consistent with, requests in other groups' logs.
#[derive(Debug)]
pub enum GroupDependency {
    /// A flush, which appears in the log of every group.
    Flush,
    /// The old owner deletes the keys of this slot migration. This is logged only after the new owner has logged that
    /// it took over the slots.
    Deletion(Move),
    /// Group 1 allows this new group to receive slots.
    Opening(GroupId),
    /// The first group begins to remove this group.
    Removal(GroupId),
}

/// The dependency between `request` and other groups, if it has one.
pub fn dependency_of(request: &LoggedRequest<'_>) -> Option<GroupDependency> {
    match shard_command_of(request)? {
        ShardCommand::Broadcast(op) => {
            ShownCommand::of(&op)?.is_flush().then_some(GroupDependency::Flush)
        }
        ShardCommand::Step(slot_move, Step::Delete { .. }) => {
            Some(GroupDependency::Deletion(slot_move))
        }
        ShardCommand::Reconcile { step: PlacementStep::Open(group), .. } => {
            Some(GroupDependency::Opening(group))
        }
        ShardCommand::Change { change: GroupChange::Remove(group), .. } => {
            Some(GroupDependency::Removal(group))
        }
        _ => None,
    }
}

/// Calls `visit` with each client command in `request`, and with the command's user if the log records it.
pub fn visit_commands(
    request: &LoggedRequest<'_>,
    mut visit: impl FnMut(ShownCommand<'_>, Option<&[u8]>),
) {
    let mut users = request.callers.iter().flat_map(Callers::names);
    let mut take = |command: Option<ShownCommand<'_>>| {
        let user = users.next().flatten();
        if let Some(command) = command {
            visit(command, user);
        }
    };

    match (&request.action, shard_command_of(request)) {
        (Action::Execute(ops), _) => ops.iter().map(ShownCommand::of).for_each(take),
        (_, Some(ShardCommand::Ops { ops, .. })) => {
            ops.iter().map(|(_, op)| ShownCommand::of(op)).for_each(take);
        }
        (_, Some(ShardCommand::Broadcast(op))) => take(ShownCommand::of(&op)),
        _ => {}
    }
}

/// Whether `request` may change keys, but has no wall-clock timestamp.
pub fn is_undated_write(request: &LoggedRequest<'_>) -> bool {
    request.wall_micros.is_none()
        && matches!(&request.action, Action::Execute(ops) if !ops.iter().all(Op::is_read))
}

fn shard_command_of<'a>(request: &LoggedRequest<'a>) -> Option<InPlace<'a>> {
    let Action::CallShard { command, .. } = request.action else { return None };
    codec::decode_as::<ShardCommand, _>(command).ok()
}
