//! Divides the shards evenly among the groups, with the fewest moves.

use std::cmp::Reverse;

use oarlock_lab::{Config, GroupId, SHARDS};

/// Every server must compute the same owners, so ties are decided by the groups' ids.
pub(super) fn balance(config: &mut Config) {
    let owners = &mut config.owners;
    let mut groups: Vec<GroupId> = config.groups.keys().copied().collect();
    // If the shards do not divide evenly, the groups that have the most keep one more.
    groups.sort_by_key(|group| Reverse(owners.iter().filter(|owner| *owner == group).count()));
    let share = |rank| SHARDS / groups.len() + usize::from(rank < SHARDS % groups.len());

    // `seats` lists each group once for every shard that it should own. A shard stays with its
    // owner if the owner is still in that list, and uses up one entry. The other shards get the
    // remaining entries.
    let mut seats: Vec<GroupId> =
        groups.iter().enumerate().flat_map(|(rank, &group)| vec![group; share(rank)]).collect();
    let mut homeless = Vec::new();
    for owner in owners {
        match seats.iter().position(|seat| seat == owner) {
            Some(seat) => _ = seats.remove(seat),
            None => homeless.push(owner),
        }
    }
    for owner in homeless {
        *owner = seats.pop().unwrap_or(0);
    }
}
