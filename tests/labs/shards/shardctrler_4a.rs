//! Lab 4A of 2022: the replicated controller. No servers run for the groups that join it.

use std::thread;

use oarlock_shards::{Change, Config, GroupId};

use super::checks::check_config;
use super::lab_2022::{Admin, controller};
use crate::harness::own_process;
use crate::harness::shards::{ROOT, ShardCluster};

const MORE_GROUPS: [u64; 5] = [11, 12, 13, 14, 15];

/// Checks that the newest configuration has exactly `groups`, each with the servers that it joined
/// with. Returns that configuration.
#[track_caller]
fn check(admin: &mut Admin<'_>, groups: &[u64]) -> Config {
    let config = admin.query(None);
    check_config(&config, groups);
    assert_eq!(Change::Join(config.groups().clone()), ShardCluster::joining(groups));
    config
}

/// Checks that no shard moved between two groups that are in both configurations. Returns how many
/// shards moved.
#[track_caller]
fn check_minimal(before: &Config, after: &Config) -> usize {
    let stays =
        |group: GroupId| [before, after].iter().all(|config| config.groups().contains_key(&group));
    let owners =
        (0..before.shards()).filter_map(|shard| before.owner(shard).zip(after.owner(shard)));
    let moves: Vec<_> = owners.filter(|(from, to)| from != to).collect();

    let has_needless_move = moves.iter().any(|&(from, to)| stays(from) && stays(to));
    assert!(!has_needless_move, "a needless move from {before:?} to {after:?}");
    moves.len()
}

/// Runs `work` for all `groups` in parallel, each with a clerk of its own.
fn concurrently(cluster: &ShardCluster, groups: &[u64], work: fn(&mut Admin<'_>, u64)) {
    thread::scope(|scope| {
        for &group in groups {
            scope.spawn(move || work(&mut Admin::new(cluster), group));
        }
    });
}

/// `TestBasic`: joins and leaves, old configurations across restarts, moves, concurrent changes,
/// fewest moves.
#[test]
fn controller_basic_4a() {
    own_process!();
    let cluster = &controller("(4A): leave, join, historical queries, move", true, None);
    let admin = &mut Admin::new(cluster);

    // Joins and leaves.
    let mut history = vec![check(admin, &[])];
    admin.join(&[1]);
    history.push(check(admin, &[1]));
    admin.join(&[2]);
    history.push(check(admin, &[1, 2]));
    admin.leave(&[1]);
    history.push(check(admin, &[2]));
    admin.leave(&[2]);
    history.push(check(admin, &[]));

    // Old configurations can be queried while any one server is down.
    for server in 0..3 {
        cluster.crash1(server);
        for (num, config) in (0..).zip(&history) {
            assert_eq!(admin.query(Some(num)), *config);
        }
        cluster.start_server(ROOT, server);
    }
    assert_eq!(admin.query(Some(1000)), history[4], "a number beyond the newest");

    // Each move makes a new configuration.
    admin.join(&[503]);
    admin.join(&[504]);
    let to = |shard| GroupId(if shard < 5 { 504 } else { 503 });
    for shard in 0..10 {
        let before = admin.query(None).num();
        admin.change(Change::Move { shard, to: to(shard) });
        assert_eq!(admin.query(None).num(), before + 1);
    }
    let config = admin.query(None);
    assert!((0..10).all(|shard| config.owner(shard) == Some(to(shard))), "{config:?}");
    admin.leave(&[503]);
    admin.leave(&[504]);

    // Concurrent changes.
    let groups: Vec<u64> = (100..200).step_by(10).collect();
    concurrently(cluster, &groups, |admin, group| {
        admin.join(&[group + 1000]);
        admin.join(&[group]);
        admin.leave(&[group + 1000]);
    });
    let before = check(admin, &groups);

    // Joins and leaves move as few shards as possible.
    for group in MORE_GROUPS {
        admin.join(&[group]);
    }
    let joined = admin.query(None);
    check_minimal(&before, &joined);
    for group in MORE_GROUPS {
        admin.leave(&[group]);
    }
    check_minimal(&joined, &check(admin, &groups));
    cluster.end();
}

/// `TestMulti`: joins and leaves of several groups in one call. A new leader has the same
/// configuration as the old one.
#[test]
fn controller_multi_4a() {
    own_process!();
    let cluster = &controller("(4A): multi-group join and leave", true, None);
    let admin = &mut Admin::new(cluster);
    admin.join(&[1, 2]);
    check(admin, &[1, 2]);
    admin.join(&[3]);
    check(admin, &[1, 2, 3]);
    admin.leave(&[1, 3]);
    check(admin, &[2]);
    admin.leave(&[2]);

    // Concurrent changes.
    let groups: Vec<u64> = (1000..1010).collect();
    concurrently(cluster, &groups, |admin, group| {
        admin.join(&[group, group + 1000, group + 2000]);
        admin.leave(&[group + 1000, group + 2000]);
    });
    let before = check(admin, &groups);

    // Joins and leaves move as few shards as possible.
    admin.join(&MORE_GROUPS);
    let joined = admin.query(None);
    check_minimal(&before, &joined);
    admin.leave(&MORE_GROUPS);
    let left = check(admin, &groups);
    check_minimal(&joined, &left);

    cluster.crash1(cluster.leader(ROOT));
    assert_eq!(admin.query(None), left);
    cluster.end();
}

/// `TestMinimalAgain` (2024): a third group takes its share, and no other shard moves.
#[test]
fn controller_minimal_again_4a() {
    own_process!();
    let cluster = &controller("(4A): minimal transfers, again", true, None);
    let admin = &mut Admin::new(cluster);
    admin.join(&[1]);
    admin.join(&[2]);
    let two = check(admin, &[1, 2]);
    admin.join(&[3]);
    let three = check(admin, &[1, 2, 3]);
    assert_eq!(check_minimal(&two, &three), 3);
    admin.leave(&[1]);
    assert!(check_minimal(&three, &check(admin, &[2, 3])) <= 4);
    cluster.end();
}
