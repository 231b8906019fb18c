//! Runs the migrator on the node that leads the first group.

use std::collections::BTreeSet;
use std::sync::Arc;

use crossbeam_channel::Receiver;
use oarlock_sync::threads::Thread;

use crate::config::{Config, FIRST, GroupId};
use crate::controller::cluster::ClusterController;
use crate::migrator::Migrator;
use crate::node::local_groups::LocalGroups;
use crate::node::messages::ShardCommand;
use crate::node::steps;
use crate::placement::Placement;
use crate::remote::Retries;

/// Performs the slot migrations that are pending in `controller`, or rolls them back if the change was cancelled. Then
/// reports the outcome to the controller in group 1. Gives up when `stop` is closed.
///
/// A stale `controller` is harmless: the groups then reply that the moves are done.
pub(super) fn carry_out(
    groups: &Arc<LocalGroups>,
    controller: &ClusterController,
    stop: &Receiver<()>,
) {
    Thread::checkpoint();
    let placement = &controller.placement;
    let Some(num) = placement.next.as_ref().map(Config::num) else { return };
    let direction = controller.direction();

    let is_withdrawn = || groups.view.get().controller.direction() != direction;
    let is_outdated = || {
        !groups.leads(FIRST)
            || groups.view.get().controller.placement != *placement
            || is_withdrawn()
    };
    let migrator = Migrator {
        placement,
        remote_of: &|group| steps::remote_of(groups, group),
        retries: Retries::until_stopped(stop.clone()),
        is_outdated: &is_outdated,
        is_withdrawn: &is_withdrawn,
    };

    let report = if direction.withdraws() {
        log::info!(target: "MOVE", "cancelling the move of {}", describe(placement));
        migrator.withdraw().map(|kept| ShardCommand::SettleWithdrawn { num, kept })
    } else {
        log::info!(target: "MOVE", "moving {}", describe(placement));
        migrator.run().then_some(ShardCommand::Settle(num))
    };
    // If this call fails, the supervisor starts another migrator, which repeats it.
    match report.map(|report| groups.clients.ask_controller(&report)) {
        Some(Ok(_)) if direction.withdraws() => {
            log::info!(target: "MOVE", "the cancelled move has stopped");
        }
        Some(Ok(_)) => log::info!(target: "MOVE", "all slots have arrived at their new groups"),
        _ => {}
    }
}

/// Describes for a log message how many slots move between which groups.
fn describe(placement: &Placement) -> String {
    let moves = placement.moves();
    let count: usize = moves.iter().map(|each| each.slots.len()).sum();
    let names = |groups: BTreeSet<GroupId>| {
        groups.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
    };
    let from = names(moves.iter().filter_map(|each| each.from).collect());
    format!("{count} slots from {from} to {}", names(moves.iter().map(|each| each.to).collect()))
}
