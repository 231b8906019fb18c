//! Serves `oarlock group`: passes changes on to the controller, and reports the state of all
//! groups.

use std::sync::Arc;

use oarlock_rpc::{ReplySlot, Service, UnknownMethod, codec};

use super::local_groups::LocalGroups;
use super::messages::{
    FIRST, GROUPS_CALL, GroupChange, GroupReport, GroupsCall, GroupsReply, Report, ShardCommand,
    ShardOutput,
};
use super::supervisor::membership::encode_voters;
use super::supervisor::memory;
use super::view::View;
use crate::error::Error;
use crate::placement::Placement;

pub(super) struct OperatorService {
    pub(super) groups: Arc<LocalGroups>,
}

impl Service for OperatorService {
    fn handle(&self, method: &str, args: &[u8], slot: ReplySlot) -> Result<(), UnknownMethod> {
        if method != GROUPS_CALL.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        let Ok(GroupsCall(change)) = codec::decode(args) else { return Ok(()) };

        // Only this node's memory is known here. The nodes of a cluster usually have the same.
        if let Some((_, GroupChange::Add(count))) = change {
            let groups = self.groups.view.get().groups().len() + usize::from(count);
            if let Err(reason) = memory::check(self.groups.me, groups) {
                slot.complete(codec::encode(&GroupsReply(Err(Error::Invalid(reason)))).ok());
                return Ok(());
            }
        }

        let command = match change {
            None => ShardCommand::Placement,
            Some((settled, change)) => {
                let members = encode_voters(&self.groups.cluster_members());
                ShardCommand::Change { settled, change, members }
            }
        };

        let groups = Arc::clone(&self.groups);
        self.groups.call(FIRST, &command, move |result| {
            let report = match result {
                Ok(ShardOutput::Placement(placement)) => Ok(report(&groups, placement)),
                Ok(ShardOutput::Failed(error)) => Err(error),
                Ok(_) => Err(Error::UnknownResult),
                Err(error) => Err(Error::timed_out(error.may_have_taken_effect())),
            };
            slot.complete(codec::encode(&GroupsReply(report)).ok());
        });
        Ok(())
    }
}

/// Combines the controller's current `placement` with the state of this node's members.
fn report(groups: &LocalGroups, placement: Placement) -> Report {
    let settled = placement.settled.num();
    let moves = placement.moves();
    let view = View { placement: Some(placement), ..View::clone(&groups.view.get()) };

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
            keys: groups.server(group).map_or(0, |server| server.status().keys),
        }
    };

    Report {
        settled,
        moving: view.is_moving().then_some((arrived_slots, moving_slots)),
        groups: view.groups().into_iter().map(report_group).collect(),
    }
}
