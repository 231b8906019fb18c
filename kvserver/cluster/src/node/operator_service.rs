//! Serves `oarlock group`: passes changes on to the controller, and reports the state of all
//! groups.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::PeerId;
use oarlock_rpc::{Completion, Service, UnknownMethod, codec};
use oarlock_sync::threads::Thread;

use super::host::check_memory;
use super::liveness::{Liveness, check_liveness};
use super::local_groups::LocalGroups;
use super::messages::{
    GROUPS_CALL, GROUPS_OVERVIEW, GroupReport, GroupsCall, GroupsReply, Overview, Report,
    ShardCommand, ShardOutput,
};
use super::view::View;
use crate::config::{FIRST, GroupId};
use crate::controller::cluster::{ClusterController, Direction, GroupChange};
use crate::error::Error;
use crate::placement::Placement;
use crate::replicas::desired::{PLACED_BY_CONTROLLER, ReplicaSet};
use crate::replicas::plan::{Plan, Wait};

/// How long to wait for the nodes to confirm that they are up, before a group is added.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a request for an `Overview` waits when it rechecks the nodes whose last poll failed. The time is short
/// because tools request an overview several times per second, even while a node hangs.
const SECOND_LOOK_TIMEOUT: Duration = Duration::from_millis(400);

pub(super) struct OperatorService {
    pub(super) groups: Arc<LocalGroups>,
}

impl Service for OperatorService {
    fn handle(&self, method: &str, args: &[u8], slot: Completion) -> Result<(), UnknownMethod> {
        if method == GROUPS_OVERVIEW.name {
            answer_overview(Arc::clone(&self.groups), slot);
            return Ok(());
        }
        if method != GROUPS_CALL.name {
            return Err(UnknownMethod(method.to_owned()));
        }

        let groups = Arc::clone(&self.groups);
        match codec::decode(args) {
            Ok(GroupsCall(None)) => pass_on(groups, &ShardCommand::Placement, slot),
            Ok(GroupsCall(Some((settled, change)))) => {
                wait_elsewhere(move || begin_change(groups, settled, change, slot));
            }
            Err(_) => {}
        }
        Ok(())
    }
}

fn begin_change(groups: Arc<LocalGroups>, settled: u64, change: GroupChange, slot: Completion) {
    if let Err(reason) = check(&groups, &change) {
        return slot.complete(codec::encode(&GroupsReply(Err(Error::Invalid(reason)))).ok());
    }
    let members = vec![PLACED_BY_CONTROLLER.to_owned()];
    pass_on(groups, &ShardCommand::Change { settled, change, members }, slot);
}

/// Sends `command` to the controller, and replies with a report.
fn pass_on(groups: Arc<LocalGroups>, command: &ShardCommand, slot: Completion) {
    Arc::clone(&groups).clients.call(FIRST, command, move |result| {
        let report = match result {
            Ok(ShardOutput::Placement(placement)) => Ok(report(&groups, placement)),
            Ok(ShardOutput::Failed(error)) => Err(error),
            Ok(_) => Err(Error::UnknownResult),
            Err(error) => Err(Error::timed_out(error.may_have_taken_effect())),
        };
        slot.complete(codec::encode(&GroupsReply(report)).ok());
    });
}

/// Fails, with a message for the operator, if the nodes cannot perform `change` now.
fn check(groups: &LocalGroups, change: &GroupChange) -> Result<(), String> {
    let view = groups.view.get();
    let with_slots = view.controller.placement.groups();
    let mut desired = view.controller.desired().clone();
    let new_groups = match *change {
        GroupChange::Add(count) => usize::from(count),
        GroupChange::Replicas(replicas) => {
            desired.replicas = replicas;
            usize::from(replicas.is_some() && with_slots.contains(&FIRST))
        }
        _ => return Ok(()),
    };

    // Check that this node has enough memory for its share of the replicas. The memory of the other nodes is not known
    // here, but the nodes of a cluster usually have the same amount.
    let hosts = groups.cluster_members().voters() - &desired.leaving;
    let replicas = desired.replicas_among(hosts.len());
    let all_replicas = (view.groups().len() - 1 + new_groups) * replicas;
    check_memory(groups.me, 1 + all_replicas.div_ceil(hosts.len().max(1)))?;
    if new_groups == 0 {
        return Ok(());
    }

    let liveness_by_node = check_liveness(groups, &hosts, LIVENESS_TIMEOUT);
    let obstacles: Vec<String> =
        liveness_by_node.iter().filter_map(|(node, liveness)| obstacle(*node, liveness)).collect();
    if hosts.len() - obstacles.len() >= replicas {
        return Ok(());
    }
    Err(format!(
        "a new group needs {replicas} sound nodes, but {}. Nothing was changed",
        obstacles.join("; ")
    ))
}

/// The operator's message that explains why `node` cannot accept a replica, or `None` if it can.
fn obstacle(node: PeerId, liveness: &Liveness) -> Option<String> {
    match liveness {
        Liveness::Silent => Some(format!(
            "node {node} does not answer (start it, or if it is gone for good, type `oarlock \
             member remove {node}`)"
        )),
        Liveness::NotAsked => {
            Some(format!("this node has no connection to node {node} yet (try again)"))
        }
        Liveness::Answers(status) if status.trouble.is_some() => {
            Some(format!("node {node} has lost its data (see `oarlock health`)"))
        }
        Liveness::Answers(status) => {
            (!status.has_room).then(|| format!("the disk of node {node} is full"))
        }
    }
}

/// Replies with the [`Overview`]. A node is checked once more before it is reported as unreachable, because it may have
/// started since the last poll.
fn answer_overview(groups: Arc<LocalGroups>, slot: Completion) {
    let silent = groups.look(|input| input.plan().silent_nodes());
    if silent.is_empty() {
        return slot.complete(codec::encode(&overview(&groups, &BTreeSet::new())).ok());
    }

    wait_elsewhere(move || {
        let mut liveness_by_node = check_liveness(&groups, &silent, SECOND_LOOK_TIMEOUT);
        liveness_by_node.retain(|_, liveness| matches!(liveness, Liveness::Answers(_)));
        let answering = liveness_by_node.into_keys().collect();
        slot.complete(codec::encode(&overview(&groups, &answering)).ok());
    });
}

/// Runs `work`, which waits for other nodes, on a new thread. A connection's thread must not wait. If
/// no thread can be started, `work` is dropped, and its caller gets no reply.
fn wait_elsewhere(work: impl FnOnce() + Send + 'static) {
    _ = Thread::optional("groups-change").spawn_detached(work);
}

/// Combines the controller's current `placement` with what this node knows of the groups.
fn report(groups: &LocalGroups, placement: Placement) -> Report {
    let settled = placement.settled.num();
    let moves = placement.moves();
    let controller = Arc::new(ClusterController { placement, ..ClusterController::new() });
    let view = View { controller, owned: groups.view.get().owned.clone(), ..View::default() };

    let mut arrived_slots = 0;
    let mut moving_slots = 0;
    for slot_move in &moves {
        moving_slots += slot_move.slots.len();
        if view.likely_owner(slot_move.slots.start) == slot_move.to {
            arrived_slots += slot_move.slots.len();
        }
    }

    let ranges = view.ranges();
    let report_group = |group| {
        let owned_ranges = ranges.iter().filter(|(_, owner)| *owner == group);
        GroupReport {
            group,
            leader: groups.leader(group),
            slots: owned_ranges.map(|(slots, _)| slots.clone()).collect(),
            keys: groups.figures(group).map_or(0, |figures| figures.counts.keys.iter().sum()),
        }
    };

    Report {
        settled,
        moving: view.is_moving().then_some((arrived_slots, moving_slots)),
        groups: view.groups().into_iter().map(report_group).collect(),
    }
}

/// Builds the overview from this node's knowledge of the replicas. The nodes in `answering` are known to be up.
pub(super) fn overview(groups: &LocalGroups, answering: &BTreeSet<PeerId>) -> Overview {
    groups.look(|input| {
        let controller = input.controller;
        let placement = &controller.placement;
        // A node that has just started has a stale state until a leader tells it what is committed.
        let is_informed = groups.host.is_current() && groups.leader(FIRST).is_some();
        let mut plan = if is_informed {
            input.plan()
        } else {
            Plan { action: None, waits: vec![Wait::Leader(FIRST)] }
        };
        plan.note_answers_of(answering);

        let direction = match controller.direction() {
            Direction::Forward => None,
            Direction::Withdrawing | Direction::Halting => Some("the change is being withdrawn"),
            Direction::Returning => Some("the slots of a withdrawn change are going back"),
        };
        let mut waits = Vec::from_iter(direction.map(str::to_owned));
        waits.extend(plan.action.as_ref().map(ToString::to_string));
        waits.extend(plan.waits.iter().map(Wait::to_string));

        let zone_of = |node| Some((node, input.observed().zone(node)?.to_owned()));
        let nodes_of = |group| match controller.desired().groups.get(&group) {
            Some(replica_set) => (group, replica_set.nodes()),
            None => (group, input.nodes.voters().clone()),
        };
        let arriving = |(&group, replica_set): (&GroupId, &ReplicaSet)| {
            let waiting = replica_set.wanted.difference(input.members(group)?.voters());
            Some((group, waiting.map(|replica| replica.node()).collect()))
        };
        Overview {
            arriving: controller.desired().groups.iter().filter_map(arriving).collect(),
            settled: placement.settled.num(),
            replicas: controller.desired().replicas,
            nodes_of: input.controller.groups().into_iter().skip(1).map(nodes_of).collect(),
            zones: input.nodes.members().into_iter().filter_map(zone_of).collect(),
            leaving: controller.desired().leaving.clone(),
            is_at_rest: plan.is_at_rest(),
            is_withdrawing: direction.is_some(),
            waits,
            withdrawn: controller.state().withdrawn.clone(),
        }
    })
}
