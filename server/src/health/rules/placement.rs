//! Health findings about slot migrations and replica placement. Both are managed by the *controller*, whose state is
//! replicated in group 1.
//!
//! They report slots that no group serves, migrations and replica moves that have stalled, and nodes without a zone.
//! This module also supplies the advice on a lost replica, and on what will happen to the replicas of a dead node.

use std::time::Duration;

use crate::health::assessment::{Group, State};
use crate::health::finding::{Finding, Kind, Severity};
use crate::health::view::{ClusterView, FIRST, Reconciliation};
use oarlock_shards::admin::messages::{COPY_TIME_MAX, is_copying};
use oarlock_sync::display::format_duration;
use oarlock_sync::display::listed;

/// A membership change or a slot migration is considered stuck after this long. `oarlock member` gives up after the
/// same time.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Slots that have been without an owning group for this long are reported, because requests for them then fail. A
/// leader election takes less time.
const OWNERLESS_AFTER: Duration = Duration::from_secs(3);

/// Whether a replica count is set, as opposed to every group having a replica on every node.
pub(super) fn is_placed(view: &ClusterView) -> bool {
    view.reconciliation
        .as_ref()
        .is_some_and(|reconciliation| reconciliation.overview.replicas.is_some())
}

pub(super) fn under_way(view: &ClusterView) -> Vec<String> {
    view.reconciliation
        .as_ref()
        .map_or_default(|reconciliation| reconciliation.overview.waits.clone())
}

/// The finding for slots whose migration has stalled after the old group released them, and before the new group took
/// them over.
pub(super) fn ownerless_slots(view: &ClusterView) -> Option<Finding> {
    let lasting = || view.ownerless_for.iter().filter(|(_, time)| *time >= OWNERLESS_AFTER);
    let seconds = lasting().map(|(_, time)| time.as_secs()).min()?;
    let ranges: Vec<String> =
        lasting().map(|(it, _)| format!("{}-{}", it.slots.start, it.slots.end - 1)).collect();
    let mut groups: Vec<u64> = lasting().map(|(release, _)| release.by).collect();
    groups.dedup();

    let sentence = format!(
        "The slots {} have left {}, and no group has taken them over for {seconds} s: their keys \
         are not served.",
        ranges.join(" "),
        listed("group", &groups)
    );
    let fix = "No key is lost. The migration resumes automatically once group 1, the old group and the new group \
         have leaders that reach each other. To see the leaders:";
    let finding =
        Finding::new(Kind::OwnerlessSlots, sentence, fix).with_command("oarlock group list");
    Some(Finding { severity: Severity::Critical, groups, ..finding })
}

pub(super) fn stuck_move(view: &ClusterView) -> Option<Finding> {
    let seconds = view.move_stalled_for.as_secs();
    let sentence = format!("Slots are due to move between groups, but none has for {seconds} s");
    let finding = if let Some(reconciliation) =
        view.reconciliation.as_ref().filter(|it| it.overview.is_withdrawing)
    {
        let fix = "The migration resumes automatically once its groups have leaders. To see its progress:";
        Finding::new(Kind::StuckMove, sentence + &waits(reconciliation), fix)
            .with_command("oarlock group list")
    } else if let Some(reconciliation) = &view.reconciliation {
        let fix = "Slots with much data take long, and `oarlock group list` shows their progress. To withdraw the \
             change:";
        Finding::new(Kind::StuckMove, sentence + &waits(reconciliation), fix)
            .with_command("oarlock group cancel")
    } else {
        let fix = "Slots with much data take long. A move also waits while a group has no leader:";
        Finding::new(Kind::StuckMove, sentence + ".", fix).with_command("oarlock group list")
    };
    (view.move_stalled_for >= STUCK_AFTER).then_some(finding)
}

/// The finding for replicas that should be moving but are making no progress.
pub(super) fn stuck_replicas(view: &ClusterView, groups: &[Group]) -> Option<Finding> {
    let reconciliation = view.reconciliation.as_ref()?;
    let overview = &reconciliation.overview;
    let grace_period = if is_copying(overview) { COPY_TIME_MAX } else { STUCK_AFTER };
    // A group without a leader and a stuck move have findings of their own.
    let is_draining = !overview.leaving.is_empty();
    let is_explained = view.move_stalled_for >= STUCK_AFTER
        || (!is_draining && groups.iter().any(|group| group.leader.is_none()));
    if overview.is_at_rest || is_explained || reconciliation.unchanged_for < grace_period {
        return None;
    }

    let seconds = reconciliation.unchanged_for.as_secs();
    let sentence =
        format!("A change of replicas has not advanced for {seconds} s{}", waits(reconciliation));
    let (fix, command) = if is_draining {
        (
            "It resumes automatically once that is fixed. To keep the leaving nodes:",
            "oarlock group cancel",
        )
    } else {
        ("It resumes automatically once that is fixed. To see its progress:", "oarlock group list")
    };
    Some(Finding::new(Kind::StuckChange, sentence, fix).with_command(command))
}

/// Returns a finding for each node that runs without `--zone` while other nodes have a zone. Such a node may physically
/// be in the same zone as another node, so two replicas of a group could end up in one zone unnoticed.
pub(super) fn missing_zones(view: &ClusterView) -> Vec<Finding> {
    let has_zones = view.reconciliation.as_ref().is_some_and(|it| !it.overview.zones.is_empty());
    if !has_zones || !is_placed(view) {
        return Vec::new();
    }

    let lacks_zone = |node: &u64| view.report(*node).is_some_and(|report| report.lacks_zone);
    let finding = |node: u64| {
        let sentence = format!(
            "Node {node} has no zone, although other nodes have one: it may get a replica of a group that already \
             has one in the same real zone."
        );
        let fix = "Start it again with --zone.";
        Finding { node: Some(node), ..Finding::new(Kind::MissingZone, sentence, fix) }
    };
    view.nodes.keys().copied().filter(lacks_zone).map(finding).collect()
}

/// What the controller waits for, as the end of a sentence.
fn waits(reconciliation: &Reconciliation) -> String {
    match reconciliation.overview.waits.as_slice() {
        [] => ".".to_owned(),
        waits => format!(": {}.", waits.join("; ")),
    }
}

pub(super) fn advice_for_lost_replica(has_leaders: bool) -> &'static str {
    if has_leaders {
        "Nothing needs to be done: the replica is being rebuilt from the others."
    } else {
        "If the folder still exists, stop the node, and put it in the place of the new, empty one. Otherwise the \
         replica is rebuilt once other replicas have a leader."
    }
}

/// A sentence, with a leading space, on what will happen to the replicas of the dead `node`. It is empty unless the
/// controller would move them.
pub(super) fn fate_of_replicas(view: &ClusterView, groups: &[Group], node: u64) -> String {
    let replicas =
        view.reconciliation.as_ref().and_then(|reconciliation| reconciliation.overview.replicas);
    let held: Vec<&Group> =
        groups.iter().filter(|group| group.id != FIRST && group.member(node).is_some()).collect();
    let first = groups.iter().find(|group| group.id == FIRST);
    let Some((replicas, first)) = replicas.zip(first).filter(|_| !held.is_empty()) else {
        return String::new();
    };

    let leaving =
        view.reconciliation.iter().flat_map(|reconciliation| &reconciliation.overview.leaving);
    let stays = |node: u64| leaving.clone().all(|it| it.0 != node);
    let hosts = first.members.iter().filter(|it| it.state > State::Full && stays(it.node));
    let delay = first.leader.and_then(|leader| view.report(leader)?.replace_after);
    let is_led = held.iter().all(|group| group.leader.is_some());
    match delay.filter(|_| is_led) {
        None => " Its replicas are rebuilt only in groups that have a leader.".to_owned(),
        Some(_) if hosts.count() < usize::from(replicas) => {
            " No other node is free to take over its replicas.".to_owned()
        }
        Some(delay) if stays(node) && view.silence(node) < delay => format!(
            " Its replicas are rebuilt on other nodes once it has been unreachable for {}.",
            format_duration(delay)
        ),
        Some(_) => " Its replicas are being rebuilt on other nodes.".to_owned(),
    }
}
