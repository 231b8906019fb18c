//! Adds and removes groups, and moves slots, as an operator does.

use std::time::Duration;

use oarlock_shards::node::GroupChange;
use oarlock_shards::{GroupId, SLOTS};

use crate::engine::counters::Counter;
use crate::engine::random::{millis, secs};
use crate::nodes::excuse::Excuse;
use crate::nodes::operator::Operator;
use crate::nodes::world::{OpenExcuse, World};

const GROUPS_MAX: usize = 4;

/// A subscriber may be disconnected up to this long after a group's removal. Its node or gateway tries for 5 s to fetch
/// the group's last messages, and on a congested link it may learn of the removal late.
const REMOVAL_AFTERMATH: Duration = secs(10);

pub(super) fn run(world: &World) {
    let mut removal: Option<OpenExcuse<'_>> = None;
    loop {
        world.pause_during_faults(millis(100)..secs(4));
        let operator = Operator::at(world.any_node());
        let report = operator.groups();
        if !world.has_faults() {
            return;
        }
        let Some(before) = report.ok().filter(|it| it.moving.is_none()) else { continue };
        if let Some(removal) = removal.take() {
            removal.end_in(REMOVAL_AFTERMATH);
        }

        let groups: Vec<GroupId> = before.groups.iter().map(|group| group.group).collect();
        let group = world.pick(&groups);
        let first_slot = world.below(u64::from(SLOTS / 2)) as u16;
        let change = match world.below(3) {
            _ if groups.len() == 1 => GroupChange::Add(1),
            0 if groups.len() < GROUPS_MAX => GroupChange::Add(1),
            1 | 2 if group != groups[0] && world.permille(700) => GroupChange::Remove(group),
            _ => GroupChange::Move(first_slot..first_slot + SLOTS / 4, group),
        };
        if matches!(change, GroupChange::Remove(_)) && world.plan.may_congest_links() {
            removal = Some(world.begin_excuse(Excuse::RemovedGroup));
        }
        if operator.begin(&before, change).is_ok() {
            world.record_request();
            world.count(Counter::GroupChanges);
        }
    }
}
