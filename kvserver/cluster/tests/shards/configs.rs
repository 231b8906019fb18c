//! Configurations: shards are balanced with the fewest moves, and invalid changes are refused.

use oarlock_shards::{Change, Config, GroupId, Placement, SLOTS};

/// The owner of each shard.
type Assignment = Vec<Option<GroupId>>;

fn join(group: u64) -> Change {
    Change::join(GroupId(group), ["server"])
}

fn assignment_of(config: &Config) -> Assignment {
    (0..config.shards()).map(|shard| config.owner(shard)).collect()
}

/// Enumerates by brute force all balanced assignments of the shards of `config` to its groups. An assignment is
/// balanced if the shard counts of any two groups differ by at most one.
fn balanced_assignments(config: &Config) -> Vec<Assignment> {
    let groups: Vec<_> = config.groups().keys().copied().map(Some).collect();

    // Read as a number in base `groups.len()`, `code` has one digit for the owner of each shard.
    let base = groups.len();
    let decode = |code: usize| -> Assignment {
        (0..config.shards()).map(|shard| groups[code / base.pow(shard.into()) % base]).collect()
    };
    let is_balanced = |assignment: &Assignment| {
        let count_shards = |group| assignment.iter().filter(|owner| *owner == group).count();
        let counts: Vec<_> = groups.iter().map(count_shards).collect();
        counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1
    };

    (0..base.pow(config.shards().into())).map(decode).filter(is_balanced).collect()
}

fn count_moves(before: &Assignment, after: &Assignment) -> usize {
    before.iter().zip(after).filter(|(old, new)| old != new).count()
}

#[test]
fn joins_and_leaves_balance_the_shards_with_the_fewest_moves() {
    const SHARDS: u16 = 5;
    const CHANGES: usize = 600;

    let mut random = fastrand::Rng::with_seed(1);
    let mut config = Config::new(SHARDS).unwrap().changed(&join(0)).unwrap();
    for _ in 0..CHANGES {
        // Group 0 never leaves, so there is always a group.
        let group = GroupId(random.u64(1..4));
        let shard = random.u16(..SHARDS);
        let changes =
            [join(group.0), Change::Leave(vec![group]), Change::Move { shard, to: group }];
        let change = random.choice(changes).unwrap();

        let Ok(next) = config.changed(&change) else { continue };
        let before = assignment_of(&config);
        let after = assignment_of(&next);
        config = next;

        // A move only serves to unbalance the shards for the next join or leave.
        if matches!(change, Change::Move { .. }) {
            continue;
        }
        let balanced = balanced_assignments(&config);
        let fewest_moves = balanced.iter().map(|other| count_moves(&before, other)).min();
        assert!(balanced.contains(&after), "not balanced: {after:?}");
        assert_eq!(Some(count_moves(&before, &after)), fewest_moves, "{before:?} to {after:?}");
    }
}

#[test]
fn every_slot_is_in_exactly_one_shard() {
    for shards in [1, 10, 12, 9999, SLOTS] {
        let config = Config::new(shards).unwrap();
        assert!((0..shards).flat_map(|shard| config.slots_of(shard)).eq(0..SLOTS));
        assert!((0..SLOTS).all(|slot| config.slots_of(config.shard_of(slot)).contains(&slot)));
        assert!(config.slots_of(u16::MAX).is_empty());
    }
}

#[test]
fn adjacent_shards_share_a_move() {
    let settled = Config::new(SLOTS).unwrap().changed(&join(1)).unwrap().changed(&join(2)).unwrap();
    let next = settled.changed(&join(3)).unwrap();

    let moves = Placement { settled, next: Some(next) }.moves();
    let moved_slots: usize = moves.iter().map(|slot_move| slot_move.slots.len()).sum();
    assert_eq!(moved_slots, usize::from(SLOTS / 3));
    assert_eq!(moves.len(), 22);
}

#[test]
fn an_invalid_change_is_refused_with_its_reason() {
    let config = Config::new(10).unwrap().changed(&join(1)).unwrap();
    let too_many = (2..300).map(|group| (GroupId(group), vec!["server".to_owned()])).collect();

    for (change, reason) in [
        (join(1), "group 1 is in configuration 1 already"),
        (Change::join(GroupId(2), [""]), "group 2 needs 1 to 16 addresses of 1 to 300 bytes"),
        (Change::Join(too_many), "there may be at most 256 groups"),
        (Change::Leave(vec![GroupId(2)]), "group 2 is not in configuration 1"),
        (Change::Move { shard: 0, to: GroupId(2) }, "group 2 is not in configuration 1"),
        (Change::Move { shard: 10, to: GroupId(1) }, "there is no shard 10; the last is 9"),
    ] {
        assert_eq!(config.changed(&change).unwrap_err().to_string(), reason);
    }
}

#[test]
fn a_configuration_needs_at_least_one_shard_and_at_most_one_for_each_slot() {
    assert!(Config::new(0).is_err());
    assert!(Config::new(SLOTS + 1).is_err());
}
