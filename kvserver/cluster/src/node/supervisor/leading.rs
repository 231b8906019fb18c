//! The supervisor's work for the groups that this node leads: membership changes, leadership transfers and, in group 1,
//! the planner's actions.

use std::time::Duration;

use oarlock_kvserver::KvServer;
use oarlock_raft::{Change, PeerId, Raft};

use crate::config::{FIRST, GroupId};
use crate::node::local_groups::{LocalGroups, Member};
use crate::node::messages::{ShardCommand, ShardOutput};
use crate::replicas::duties::LeaderDuty;
use crate::replicas::leaders::{is_caught_up, successor_on};
use crate::replicas::plan::Action;
use crate::replicas::planner::PlannerInput;

pub(in crate::node) const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// Takes one step in each group that this node leads.
pub(in crate::node) fn lead(groups: &LocalGroups) {
    groups.look(|input| {
        let plan = input.plan();
        let preferred = input.due_leaders(&plan, groups.leader(FIRST));

        for (group, member) in groups.members() {
            let leads = member.server.replicated().leader().1 == Some(member.id);
            if leads && !input.controller.has_left(group) {
                groups.catch_up_settings(group);
                lead_group(groups, input, (group, &member), preferred.get(&group).copied());
            }
        }
        if let Some(action) = plan.action.filter(|_| groups.leads(FIRST)) {
            act(groups, input, &action);
        }
    });
}

/// Takes one step as the leader of `group`. If the group's members differ from the desired placement, it advances the
/// membership change. Otherwise it transfers the leadership to the node `preferred`, if that node has caught up.
fn lead_group(
    groups: &LocalGroups,
    input: PlannerInput<'_>,
    (group, member): (GroupId, &Member),
    preferred: Option<PeerId>,
) {
    let raft = member.server.replicated().raft();
    let members = raft.configuration();
    let can_lead = |voter| can_lead(&member.server, voter);
    match input.leader_duty(member.id, group, &members, can_lead) {
        Some(LeaderDuty::Change(change)) => pursue(group, raft, &change),
        Some(LeaderDuty::Retire(learner)) => _ = raft.retire_learner(learner),
        Some(LeaderDuty::HandOver(voter)) => {
            _ = raft.transfer_leadership_to(voter, LEADERSHIP_TRANSFER_TIMEOUT);
        }
        // This node is leaving the cluster, so any other node is a better leader.
        None if groups.first.replicated().raft().stopped().is_some() => {
            _ = raft.transfer_leadership(LEADERSHIP_TRANSFER_TIMEOUT);
        }
        None => {
            let successor = preferred.and_then(|node| successor_on(node, member.id, &members));
            if let Some(voter) = successor.filter(|it| can_lead(*it) && raft.keeps_up(*it)) {
                _ = raft.transfer_leadership_to(voter, LEADERSHIP_TRANSFER_TIMEOUT);
            }
        }
    }
}

fn pursue(group: GroupId, raft: &Raft, change: &Change) {
    if let Err(error) = raft.pursue_change(change) {
        log::debug!(target: "CONF", "{group}: {error}");
    }
}

/// Whether `peer` has answered the `leader` recently, has nearly all committed entries, and has not
/// diverged.
fn can_lead(leader: &KvServer, peer: PeerId) -> bool {
    let status = leader.replicated().status();
    let mut peers = status.peers.iter();
    leader.replicated().may_succeed(peer)
        && peers.any(|it| {
            it.id == peer && is_caught_up(status.commit_index, it.match_index, it.last_contact)
        })
}

/// Executes an action that the replica planner has chosen. Only the leader of group 1 calls this. A failed action is
/// not retried here, because the supervisor's next check plans it again.
fn act(groups: &LocalGroups, input: PlannerInput<'_>, action: &Action) {
    if let Action::Release(node) = *action {
        let raft = groups.first.replicated().raft();
        if node != groups.me || raft.transfer_leadership(LEADERSHIP_TRANSFER_TIMEOUT).is_err() {
            pursue(FIRST, raft, &Change::default().removing(node));
        }
    } else if let Some(command) = ShardCommand::from_action(input.controller, action)
        && let Ok(ShardOutput::Placement(_)) = groups.clients.ask_controller(&command)
    {
        log::info!(target: "MOVE", "{action}");
    }
}
