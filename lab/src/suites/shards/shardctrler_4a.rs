//! Lab 4A: the replicated controller. No servers run for the groups that join it.

use super::lab_2022::{Admin, Lab};
use crate::harness::Shards;
use crate::rt;
use crate::shards::{Config, GroupId, SHARDS};

const MORE_GROUPS: [GroupId; 5] = [11, 12, 13, 14, 15];

fn count_shards(config: &Config, group: GroupId) -> usize {
    config.owners.iter().filter(|&&owner| owner == group).count()
}

/// Checks that the newest configuration has exactly `groups`, each with the servers that it joined
/// with, and that they share all shards evenly. Returns that configuration.
#[track_caller]
fn check(admin: &mut Admin<'_>, groups: &[GroupId]) -> Config {
    let config = admin.query(None);
    let Config { num, owners, .. } = config;
    let found = &config.groups;
    let expected = admin.lab.named(groups);
    assert!(*found == expected, "configuration {num} has the groups {found:?}, not {expected:?}");

    let is_valid = |owner: &GroupId| groups.contains(owner) || (groups.is_empty() && *owner == 0);
    if let Some(shard) = owners.iter().position(|owner| !is_valid(owner)) {
        panic!("configuration {num} gives shard {shard} to none of {groups:?}: {owners:?}");
    }
    let counts = || groups.iter().map(|&group| count_shards(&config, group));
    assert!(
        counts().max().unwrap_or(0) - counts().min().unwrap_or(0) <= 1,
        "configuration {num} is not balanced among the groups {groups:?}: the owners are {owners:?}"
    );
    config
}

/// Makes one join or leave, and [`check`]s that the resulting configuration has exactly `groups`.
/// The change must create exactly one new configuration, and must move as few shards as possible.
#[track_caller]
fn step<'a>(
    admin: &mut Admin<'a>,
    change: for<'b> fn(&'b mut Admin<'a>, &[GroupId]) -> &'b mut Admin<'a>,
    changed: &[GroupId],
    groups: &[GroupId],
) -> Config {
    let before = admin.query(None);
    change(admin, changed);
    let after = check(admin, groups);
    check_is_next(&before, &after);
    let Some(share) = SHARDS.checked_div(groups.len()) else { return after };

    // Compute the minimum number of moves. Each group can keep up to `share` of its shards. If the
    // shards do not divide evenly, as many groups as the remainder can keep one more.
    let counts = || groups.iter().map(|&group| count_shards(&before, group));
    let kept_within_share: usize = counts().map(|count| count.min(share)).sum();
    let kept_beyond = counts().filter(|&count| count > share).count().min(SHARDS % groups.len());
    let needed = SHARDS - kept_within_share - kept_beyond;
    let old = before.owners;
    let new = after.owners;
    let moved = (0..SHARDS).filter(|&shard| old[shard] != new[shard]).count();
    assert!(
        moved <= needed,
        "configuration {} moves {moved} shards, where {needed} would do: the owners {old:?} \
         became {new:?}",
        after.num
    );
    after
}

#[track_caller]
fn check_is_next(before: &Config, after: &Config) {
    assert!(
        after.num > before.num,
        "Query(None) returned configuration {} before a change, and {} after it",
        before.num,
        after.num
    );
    assert!(
        after.num == before.num + 1,
        "one change led from configuration {} to {}: each change makes exactly one \
         configuration, also if the clerk repeats it",
        before.num,
        after.num
    );
}

/// Checks that the controller still has `config`, which it has shown before.
#[track_caller]
fn check_same(admin: &mut Admin<'_>, num: Option<u64>, config: &Config) {
    let found = admin.query(num);
    assert!(
        found.num == config.num,
        "Query({num:?}) returned configuration {}, though it must return configuration {}, which \
         an earlier query has seen",
        found.num,
        config.num
    );
    assert!(
        found == *config,
        "Query({num:?}) differs from its earlier result: all servers must compute the same \
         configurations, and never change an old one\n  earlier {config:?}\n  and now {found:?}"
    );
}

/// Runs `work` for all `groups` in parallel, each with a clerk of its own.
fn concurrently(lab: &Lab, groups: &[GroupId], work: fn(&mut Admin<'_>, GroupId)) {
    rt::scope(|scope| {
        for &group in groups {
            scope.spawn(move || work(&mut lab.admin(), group));
        }
    });
}

/// `TestBasic`: tests joins and leaves, queries of old configurations across restarts, explicit
/// shard moves, and concurrent changes. Also checks that a change moves as few shards as possible.
pub fn controller_basic_4a(shards: Shards) {
    let lab = &Lab::controller(shards, "(4A): leave, join, historical queries, move", true);
    let admin = &mut lab.admin();
    let history = [
        check(admin, &[]),
        step(admin, Admin::join, &[1], &[1]),
        step(admin, Admin::join, &[2], &[1, 2]),
        step(admin, Admin::leave, &[1], &[2]),
        step(admin, Admin::leave, &[2], &[]),
    ];

    // Old configurations can be queried while any one server is down.
    for server in 0..lab.root.n {
        lab.root.crash1(server);
        for (num, config) in (0..).zip(&history) {
            check_same(admin, Some(num), config);
        }
        lab.start_root(&lab.root, server);
    }
    let beyond = admin.query(Some(1000));
    assert!(beyond == history[4], "Query(Some(1000)) returned {beyond:?}, which is not the newest");

    // Each move makes a new configuration.
    admin.join(&[503]).join(&[504]);
    for shard in 0..SHARDS {
        let to = if shard < SHARDS / 2 { 504 } else { 503 };
        let mut expected = admin.query(None);
        let found = admin.move_shard(shard, to).query(None);
        check_is_next(&expected, &found);
        expected.owners[shard] = to;
        assert_eq!(found.owners, expected.owners, "the owners after Move({shard}, {to})");
    }
    admin.leave(&[503]).leave(&[504]);

    // Concurrent changes.
    let mut groups: Vec<GroupId> = (100..200).step_by(10).collect();
    concurrently(lab, &groups, |admin, group| {
        admin.join(&[group + 1000]).join(&[group]).leave(&[group + 1000]);
    });
    check(admin, &groups);

    // There are more groups than shards.
    for group in MORE_GROUPS {
        groups.push(group);
        step(admin, Admin::join, &[group], &groups);
    }
    for group in MORE_GROUPS {
        groups.retain(|&other| other != group);
        step(admin, Admin::leave, &[group], &groups);
    }
    lab.end();
}

/// `TestMulti`: joins and leaves of several groups in one call. A new leader has the same
/// configuration as the old one.
pub fn controller_multi_4a(shards: Shards) {
    let lab = &Lab::controller(shards, "(4A): multi-group join and leave", true);
    let admin = &mut lab.admin();
    step(admin, Admin::join, &[1, 2], &[1, 2]);
    step(admin, Admin::join, &[3], &[1, 2, 3]);
    step(admin, Admin::leave, &[1, 3], &[2]);
    step(admin, Admin::leave, &[2], &[]);

    // Concurrent changes.
    let groups: Vec<GroupId> = (1000..1010).collect();
    concurrently(lab, &groups, |admin, group| {
        admin.join(&[group, group + 1000, group + 2000]).leave(&[group + 1000, group + 2000]);
    });
    check(admin, &groups);

    step(admin, Admin::join, &MORE_GROUPS, &[&groups[..], &MORE_GROUPS].concat());
    let last = step(admin, Admin::leave, &MORE_GROUPS, &groups);

    // One of the servers is the leader.
    for server in 0..lab.root.n {
        lab.root.crash1(server);
        check_same(admin, None, &last);
        lab.start_root(&lab.root, server);
    }
    lab.end();
}

/// `TestMinimalAgain` (2024): a third group takes its share, and no other shard moves.
pub fn controller_minimal_again_4a(shards: Shards) {
    let lab = &Lab::controller(shards, "(4A): minimal transfers, again", true);
    let admin = &mut lab.admin();
    step(admin, Admin::join, &[1], &[1]);
    step(admin, Admin::join, &[2], &[1, 2]);
    step(admin, Admin::join, &[3], &[1, 2, 3]);
    step(admin, Admin::leave, &[1], &[2, 3]);
    lab.end();
}

/// An additional test that the course does not have. Groups join and leave in a random order, on a
/// network that loses messages. Lab 4B relies on the controller to apply a retried change only
/// once.
pub fn controller_unreliable_4a(shards: Shards) {
    const CHANGES: usize = 60;
    const GROUP_MAX: GroupId = 7;
    let lab = &Lab::controller(shards, "(4A, scene): changes on an unreliable net", false);
    let admin = &mut lab.admin();
    let mut groups = Vec::new();
    for _ in 0..CHANGES {
        let group = lab.root.random.range(1..=GROUP_MAX);
        if groups.contains(&group) {
            groups.retain(|&other| other != group);
            step(admin, Admin::leave, &[group], &groups);
        } else {
            groups.push(group);
            step(admin, Admin::join, &[group], &groups);
        }
    }
    lab.end();
}
