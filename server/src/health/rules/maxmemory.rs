//! The health findings for data that approaches or exceeds `maxmemory`. Each group gets a share of that limit in
//! proportion to its number of hash slots.

use oarlock_kvserver::SLOTS;

use crate::health::assessment::Group;
use crate::health::finding::{Finding, Kind, Severity};
use crate::health::view::ClusterView;
use oarlock_sync::display::listed;

/// A group is near its share of `maxmemory` above this percentage of that share.
const NEAR_PERCENT: u128 = 90;

/// Returns at most two findings: one for all groups that exceed their share of `maxmemory`, and one for all groups that
/// are close to it.
pub(super) fn findings(view: &ClusterView, groups: &[Group]) -> Vec<Finding> {
    let limit = view.report(view.me).map_or(0, |own| own.maxmemory);
    let exceeds = |group: &Group, percent: u128| {
        let share = u128::from(limit) * group.slots as u128 / u128::from(SLOTS);
        limit > 0 && group.slots > 0 && u128::from(group.data_bytes) * 100 > share * percent
    };
    let filled = groups.iter().filter(|group| exceeds(group, NEAR_PERCENT));
    let (full, near): (Vec<&Group>, Vec<&Group>) = filled.partition(|group| exceeds(group, 100));

    let finding = |kind, affected: &[&Group], extent: &str, effect: &str| {
        let ids: Vec<u64> = affected.iter().map(|group| group.id).collect();
        let (data, bound) = match groups.len() {
            1 => ("The data".to_owned(), "maxmemory"),
            _ => (format!("The data of {}", listed("group", &ids)), "a group's share of maxmemory"),
        };
        let sentence = format!("{data} takes more than {extent}{bound} ({limit} bytes): {effect}.");
        let fix = "Delete keys, or raise the limit with CONFIG SET maxmemory. If queue workers enqueue or retry \
             jobs, name their users in reserve-users, or those jobs may be lost.";
        (!ids.is_empty()).then(|| Finding { groups: ids, ..Finding::new(kind, sentence, fix) })
    };
    let reached = finding(Kind::MaxmemoryReached, &full, "", "writes that add to it are refused");
    let reached = reached.map(|finding| Finding { severity: Severity::Critical, ..finding });
    let extent = format!("{NEAR_PERCENT} % of ");
    let near = finding(Kind::MaxmemoryNear, &near, &extent, "writes may soon be refused");
    reached.into_iter().chain(near).collect()
}
