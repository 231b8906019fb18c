//! What this node does for the groups that it leads.

use std::time::Duration;

use oarlock_kvserver::KvServer;
use oarlock_raft::{Change, PeerId, Raft};

use crate::config::{FIRST, GroupId};
use crate::node::local_groups::{LocalGroups, Member};
use crate::node::messages::{ShardCommand, ShardOutput};
use crate::replicas::duties::LeaderDuty;
use crate::replicas::plan::Action;
use crate::replicas::planner::Situation;

pub(in crate::node) const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);
/// Leadership goes only to a member that lacks at most this many committed entries.
const LAG_ENTRIES_MAX: u64 = 64;
/// Leadership goes only to a member that has answered the leader within this time.
const SILENCE_MAX: Duration = Duration::from_millis(250);

/// Takes one step in each group that this node leads.
pub(super) fn lead(groups: &LocalGroups) {
    groups.look(|situation| {
        let plan = groups.plan(situation);

        // Leaders are spread once slots and replicas have come to rest.
        let may_spread = plan.is_at_rest() && situation.controller.placement.next.is_none();
        let first_leader = groups.leader(FIRST).filter(|_| may_spread);
        let preferred = first_leader.map(|it| situation.preferred_leaders(it)).unwrap_or_default();

        for (group, member) in groups.members() {
            let leads = member.server.replicated().leader().1 == Some(member.id);
            if leads && !situation.controller.has_left(group) {
                groups.catch_up_settings(group);
                lead_group(groups, situation, (group, &member), preferred.get(&group).copied());
            }
        }
        if let Some(action) = plan.action.filter(|_| groups.leads(FIRST)) {
            act(groups, situation, &action);
        }
    });
}

/// Changes the members of `group`, or else passes its leadership to the node `preferred`.
fn lead_group(
    groups: &LocalGroups,
    situation: Situation<'_>,
    (group, member): (GroupId, &Member),
    preferred: Option<PeerId>,
) {
    let raft = member.server.replicated().raft();
    let members = raft.configuration();
    let can_lead = |voter| is_caught_up(&member.server, voter);
    match situation.leader_duty(member.id, group, &members, can_lead) {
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
            let successor = members.voters().iter().find(|voter| Some(voter.node()) == preferred);
            if let Some(&voter) = successor.filter(|it| **it != member.id && can_lead(**it)) {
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

/// Whether `peer` has answered the `leader` recently, and has nearly all committed entries.
fn is_caught_up(leader: &KvServer, peer: PeerId) -> bool {
    let status = leader.replicated().status();
    status.peers.iter().any(|it| {
        let has_entries =
            it.match_index > 0 && it.match_index + LAG_ENTRIES_MAX >= status.commit_index;
        it.id == peer && it.last_contact < SILENCE_MAX && has_entries
    })
}

/// Takes the planner's step, as the leader of the first group. A step that fails is planned again.
fn act(groups: &LocalGroups, situation: Situation<'_>, action: &Action) {
    let command = match action {
        Action::Steer(step) => {
            ShardCommand::Steer { version: situation.roster().version, step: step.clone() }
        }
        Action::Withdraw(_) => {
            let settled = situation.controller.placement.settled.num();
            ShardCommand::Withdraw { settled, reason: action.to_string() }
        }
        Action::Release(node) => {
            let raft = groups.first.replicated().raft();
            if *node != groups.me || raft.transfer_leadership(LEADERSHIP_TRANSFER_TIMEOUT).is_err()
            {
                pursue(FIRST, raft, &Change::default().removing(*node));
            }
            return;
        }
    };
    if let Ok(ShardOutput::Placement(_)) = groups.ask_controller(&command) {
        log::info!(target: "MOVE", "{action}");
    }
}
