//! Adds and removes groups, and moves slots, as an operator does.

use std::thread::sleep;
use std::time::Duration;

use oarlock_shards::node::GroupChange;
use oarlock_shards::{GroupId, SLOTS};

use crate::engine::counters::Counter;
use crate::engine::random::{millis, secs};
use crate::nodes::client::SETTINGS_LAG_MAX;
use crate::nodes::excuse::Excuse;
use crate::nodes::operator::Operator;
use crate::nodes::world::{OpenExcuse, Phase, World};

const GROUPS_MAX: usize = 4;

/// A subscriber may be disconnected up to this long after a group's removal. Its node or gateway tries for 5 s to fetch
/// the group's last messages, and on a congested link it may learn of the removal late.
const REMOVAL_AFTERMATH: Duration = secs(10);

pub(super) fn run(world: &World) {
    // The start and the end of a migration change the settings, which hold each group's share of `maxmemory`.
    let mut may_be_stale: Option<OpenExcuse<'_>> = None;
    loop {
        world.pause_during_faults(millis(100)..secs(4));
        let operator = Operator::at(world.any_node());
        let report = operator.groups().ok().filter(|it| it.moving.is_none());
        if let Some(excuse) = may_be_stale.take_if(|_| report.is_some()) {
            excuse.end_in(SETTINGS_LAG_MAX);
        }
        if !world.has_faults() {
            return;
        }
        let Some(before) = report else { continue };

        let groups: Vec<GroupId> = before.groups.iter().map(|group| group.group).collect();
        let group = world.pick(&groups);
        let first_slot = world.below(u64::from(SLOTS / 2)) as u16;
        let change = match world.below(3) {
            _ if groups.len() == 1 => GroupChange::Add(1),
            0 if groups.len() < GROUPS_MAX => GroupChange::Add(1),
            1 | 2 if group != groups[0] && world.permille(700) => GroupChange::Remove(group),
            _ => GroupChange::Move(first_slot..first_slot + SLOTS / 4, group),
        };
        let removed = match change {
            GroupChange::Remove(group) if world.plan.may_congest_links() => Some(group),
            _ => None,
        };
        let excuse = removed.map(|_| world.begin_excuse(Excuse::RemovedGroup));
        may_be_stale = Some(world.begin_excuse(Excuse::StaleSettings));
        let has_begun = operator.begin(&before, change).is_ok();
        if has_begun {
            world.record_request();
            world.count(Counter::GroupChanges);
        }
        if let Some((group, excuse)) = removed.zip(excuse) {
            let settled = before.settled + u64::from(has_begun);
            if is_removed(world, group, settled) {
                world.begin_excuse(Excuse::DeletedGroup).end_in(REMOVAL_AFTERMATH);
                excuse.end_in(REMOVAL_AFTERMATH);
            } else {
                excuse.end_in(Duration::ZERO);
            }
        }
    }
}

/// Waits until a node reports at least `settled` changes and no moving slots, and returns whether `group` has left the
/// cluster. If the cluster has healed before that is known, assumes that it has.
fn is_removed(world: &World, group: GroupId, settled: u64) -> bool {
    while world.is_before(Phase::Healed) {
        // The pause also lets a request whose outcome is unknown take effect.
        sleep(secs(1));
        let report = Operator::at(world.any_node()).groups();
        if let Some(report) = report.ok().filter(|it| it.moving.is_none() && it.settled >= settled)
        {
            return report.groups.iter().all(|it| it.group != group);
        }
    }
    true
}
