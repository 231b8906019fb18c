//! Runs the migrator on the node that leads the first group.

use std::collections::BTreeSet;
use std::sync::Arc;

use crossbeam_channel::Receiver;
use oarlock_rpc::{Completion, End, Method, codec};
use oarlock_sync::threads::Thread;

use crate::config::{Config, FIRST, GroupId};
use crate::controller::cluster::ClusterController;
use crate::group::messages::{Command, Output, Step};
use crate::migrator::Migrator;
use crate::node::local_groups::LocalGroups;
use crate::node::messages::{ShardCommand, ShardOutput};
use crate::placement::Placement;
use crate::remote::{Connect, Retries};
use crate::service::Reply;

/// Carries out or withdraws the moves that `controller` has under way, and then reports that to the
/// controller. Gives up when `stop` is closed.
///
/// It does no harm if that state is out of date: the groups then answer that the moves are done.
pub(super) fn carry_out(
    groups: &Arc<LocalGroups>,
    controller: &ClusterController,
    stop: &Receiver<()>,
) {
    Thread::checkpoint();
    let placement = &controller.placement;
    let Some(num) = placement.next.as_ref().map(Config::num) else { return };
    let direction = controller.direction();

    let local_groups = Arc::clone(groups);
    let connect: Connect = Arc::new(move |group, _address| {
        Some(Arc::new(LocalEnd { groups: Arc::clone(&local_groups), group }))
    });
    let is_withdrawn = || groups.view.get().controller.direction() != direction;
    let is_outdated = || {
        !groups.leads(FIRST)
            || groups.view.get().controller.placement != *placement
            || is_withdrawn()
    };
    let migrator = Migrator {
        placement,
        connect: &connect,
        retries: Retries::until_stopped(stop.clone()),
        is_outdated: &is_outdated,
        is_withdrawn: &is_withdrawn,
    };

    let report = if direction.withdraws() {
        log::info!(target: "MOVE", "withdrawing the move of {}", describe(placement));
        migrator.withdraw().map(|kept| ShardCommand::SettleWithdrawn { num, kept })
    } else {
        log::info!(target: "MOVE", "moving {}", describe(placement));
        migrator.run().then_some(ShardCommand::Settle(num))
    };
    // If this call fails, the supervisor starts another migrator, which repeats it.
    match report.map(|report| groups.ask_controller(&report)) {
        Some(Ok(_)) if direction.withdraws() => log::info!(target: "MOVE", "the move has halted"),
        Some(Ok(_)) => log::info!(target: "MOVE", "all slots have arrived at their new groups"),
        _ => {}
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

/// The migrator's end to a group. It passes each step to this node's client of the group, and
/// translates between the messages of a `GroupServer` and those of the shard state.
struct LocalEnd {
    groups: Arc<LocalGroups>,
    group: GroupId,
}

impl LocalEnd {
    /// Whether `group` can take the keys of any group. Its bootstrap must be over, and this node's client
    /// must be of that bootstrap. No group is above the level of the first, and the others rise to that
    /// level by themselves.
    fn can_take_slots(&self, group: GroupId) -> bool {
        let groups = &self.groups;
        let view = groups.view.get();
        let generation = groups.clients.read().get(&group).map(|client| client.first_generation);
        let is_reached =
            view.replica_set(group).is_none_or(|it| Some(it.first_generation) == generation);

        view.is_open(group)
            && is_reached
            && groups.figures(group).is_some_and(|figures| figures.level >= groups.first.level())
            && groups.has_settings_of_first(group)
    }
}

impl End for LocalEnd {
    fn start(&self, _: Method, args: Vec<u8>, done: Completion) {
        // Wherever `done` is dropped unused, the migrator sees a call without a reply, and retries.
        let Ok(Command::Step(slot_move, step)) = codec::decode(&args) else { return };
        if !matches!(step, Step::Withdraw) && !self.can_take_slots(slot_move.to) {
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
