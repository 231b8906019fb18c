//! Runs the migrator on the node that leads the first group.

use std::collections::BTreeSet;
use std::sync::Arc;

use crossbeam_channel::Receiver;
use oarlock_kvserver::Level;
use oarlock_rpc::{Completion, End, Method, codec, promise};

use crate::config::GroupId;
use crate::group::messages::{Command, Output};
use crate::migrator::Migrator;
use crate::node::local_groups::LocalGroups;
use crate::node::messages::{FIRST, ShardCommand, ShardOutput};
use crate::placement::Placement;
use crate::remote::{Connect, Retries};
use crate::service::Reply;

/// Carries out the moves of `placement`, and then tells the controller that they are done. Gives up
/// when `stop` is closed.
///
/// It does no harm if `placement` is out of date: the groups then answer that the moves are done.
pub(super) fn carry_out(groups: &Arc<LocalGroups>, placement: &Placement, stop: &Receiver<()>) {
    let Some(next) = &placement.next else { return };

    let local_groups = Arc::clone(groups);
    let connect: Connect = Arc::new(move |group, _address| {
        Some(Arc::new(LocalEnd { groups: Arc::clone(&local_groups), group }))
    });
    let is_outdated =
        || !groups.leads(FIRST) || groups.view.get().placement.as_ref() != Some(placement);
    let migrator = Migrator {
        placement,
        connect: &connect,
        retries: Retries::until_stopped(stop.clone()),
        is_outdated: &is_outdated,
    };

    log::info!(target: "MOVE", "moving {}", describe(placement));
    if migrator.run() {
        log::info!(target: "MOVE", "all slots have arrived at their new groups");
        // If this call fails, the supervisor starts another migrator, which repeats it.
        let (promise, answered) = promise();
        groups.call(FIRST, &ShardCommand::Settle(next.num()), |_| promise.keep(()));
        answered.wait();
    }
}

/// How many slots move between which groups, as the log says it.
fn describe(placement: &Placement) -> String {
    let moves = placement.moves();
    let count: usize = moves.iter().map(|each| each.slots.len()).sum();
    let names = |groups: BTreeSet<GroupId>| {
        groups.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
    };
    let from = names(moves.iter().filter_map(|each| each.from).collect());
    format!("{count} slots from {from} to {}", names(moves.iter().map(|each| each.to).collect()))
}

/// The migrator's end to a group. It passes each step to this node's member of the group, and
/// translates between the messages of a `GroupServer` and those of the shard state.
struct LocalEnd {
    groups: Arc<LocalGroups>,
    group: GroupId,
}

impl LocalEnd {
    /// Whether `group` can take the keys of any group. No group is above the level of the first, and
    /// the others rise to that level by themselves.
    fn has_level_of_first(&self, group: GroupId) -> bool {
        let level = self.groups.server(group).map_or(Level::ONE, |server| server.level());
        level >= self.groups.first.level()
    }
}

impl End for LocalEnd {
    fn start(&self, _: Method, args: Vec<u8>, done: Completion) {
        // Wherever `done` is dropped unused, the migrator sees a call without a reply, and retries.
        let Ok(Command::Step(slot_move, step)) = codec::decode(&args) else { return };
        if !self.has_level_of_first(slot_move.to)
            || !self.groups.has_settings_of_first(slot_move.to)
        {
            return;
        }

        self.groups.call(self.group, &ShardCommand::Step(slot_move, step), |result| {
            if let Ok(ShardOutput::Progress(progress)) = result {
                let reply = Reply::Done(Output::Progress(progress));
                done.complete(codec::encode(&reply).ok());
            }
        });
    }
}
