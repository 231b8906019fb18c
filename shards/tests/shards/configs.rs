//! Configurations: balance, fewest moves, and changes that are refused.

use oarlock_shards::{Change, Config, GroupId, Placement, SLOTS};

fn join(group: u64) -> Change {
    Change::join(GroupId(group), ["server"])
}

fn owners(config: &Config) -> Vec<Option<GroupId>> {
    (0..config.shards()).map(|shard| config.owner(shard)).collect()
}

#[test]
fn no_balanced_assignment_needs_fewer_moves() {
    const SHARDS: u16 = 5;
    let mut random = fastrand::Rng::with_seed(1);
    let mut config = Config::new(SHARDS).unwrap().changed(&join(0)).unwrap();
    for _ in 0..600 {
        let (group, shard) = (GroupId(random.u64(1..4)), random.u16(..SHARDS));
        let change = random
            .choice([join(group.0), Change::Leave(vec![group]), Change::Move { shard, to: group }])
            .unwrap();
        let Ok(next) = config.changed(&change) else { continue };
        let before = owners(&std::mem::replace(&mut config, next));
        if matches!(change, Change::Move { .. }) {
            continue;
        }
        let groups: Vec<_> = config.groups().keys().copied().map(Some).collect();
        let n = groups.len();
        let is_balanced = |owners: &Vec<_>| {
            let counts = groups.iter().map(|group| owners.iter().filter(|o| *o == group).count());
            counts.clone().max().unwrap() - counts.min().unwrap() <= 1
        };
        let nth = |i: usize| (0..SHARDS).map(|shard| groups[i / n.pow(shard.into()) % n]).collect();
        let balanced: Vec<_> = (0..n.pow(SHARDS.into())).map(nth).filter(is_balanced).collect();
        let moves = |owners: &Vec<_>| before.iter().zip(owners).filter(|(a, b)| a != b).count();
        assert!(balanced.contains(&owners(&config)), "{config:?}");
        assert_eq!(balanced.iter().map(moves).min(), Some(moves(&owners(&config))), "{before:?}");
    }
}

#[test]
fn shards_divide_the_slots() {
    for shards in [1, 10, 12, 9999, SLOTS] {
        let config = Config::new(shards).unwrap();
        assert!((0..shards).flat_map(|shard| config.slots_of(shard)).eq(0..SLOTS));
        assert!((0..SLOTS).all(|slot| config.slots_of(config.shard_of(slot)).contains(&slot)));
        assert!(config.slots_of(u16::MAX).is_empty());
    }
}

#[test]
fn a_third_of_all_slots_goes_in_few_moves() {
    let settled = Config::new(SLOTS).unwrap().changed(&join(1)).unwrap().changed(&join(2)).unwrap();
    let moves = Placement { next: settled.changed(&join(3)).ok(), settled }.moves();
    assert_eq!(moves.iter().map(|each| each.slots.len()).sum::<usize>(), 5461);
    assert_eq!(moves.len(), 22);
}

#[test]
fn a_wrong_change_is_refused_with_its_reason() {
    let config = Config::new(10).unwrap().changed(&join(1)).unwrap();
    let crowd = (2..300).map(|group| (GroupId(group), vec!["server".to_owned()])).collect();
    for (change, reason) in [
        (join(1), "group 1 is in configuration 1 already"),
        (Change::join(GroupId(2), [""]), "group 2 needs 1 to 16 addresses of 1 to 300 bytes"),
        (Change::Join(crowd), "there may be at most 256 groups"),
        (Change::Leave(vec![GroupId(2)]), "group 2 is not in configuration 1"),
        (Change::Move { shard: 0, to: GroupId(2) }, "group 2 is not in configuration 1"),
        (Change::Move { shard: 10, to: GroupId(1) }, "there is no shard 10; the last is 9"),
    ] {
        assert_eq!(config.changed(&change).unwrap_err().to_string(), reason);
    }
    assert!(Config::new(0).is_err() && Config::new(SLOTS + 1).is_err());
}
