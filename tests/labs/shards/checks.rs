//! Checks that the labs of 2022 and of 2025 share.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use crossbeam_channel::unbounded;
use oarlock_shards::{Config, GroupId};

use crate::harness::shards::{Client, ShardCluster};

/// If no call has returned for this long, the remaining calls are taken to be blocked.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// Checks that `config` has exactly `groups`, and that they share all shards evenly.
#[track_caller]
pub(super) fn check_config(config: &Config, groups: &[u64]) {
    let found: BTreeSet<u64> = config.groups().keys().map(|group| group.0).collect();
    assert_eq!(found, groups.iter().copied().collect(), "the groups");

    let count_shards = |&group| {
        (0..config.shards()).filter(|&shard| config.owner(shard) == Some(GroupId(group))).count()
    };
    let counts: Vec<usize> = groups.iter().map(count_shards).collect();
    let (Some(most), Some(fewest)) = (counts.iter().max(), counts.iter().min()) else { return };

    let owned: usize = counts.iter().sum();
    assert_eq!(owned, usize::from(config.shards()), "a shard has no owner: {config:?}");
    assert!(most - fewest <= 1, "not balanced: {config:?}");
}

/// Returns the keys that are served while `group` is down.
///
/// Crashes the group, and runs `check` for each of the keys `0..keys`, each with a new client. A
/// key counts as served if its check returns before [`SILENCE`] sets in. Then restarts the group,
/// so that the remaining checks return too.
pub(super) fn served_without(
    cluster: &ShardCluster,
    group: u64,
    keys: usize,
    check: impl Fn(&mut Client<'_>, usize) + Sync,
) -> Vec<usize> {
    cluster.crash_group(group);
    let (on_checked, checked) = unbounded();
    thread::scope(|scope| {
        for key in 0..keys {
            let check = &check;
            let on_checked = &on_checked;
            scope.spawn(move || {
                check(&mut Client::new(cluster), key);
                on_checked.send(key).expect("the test holds the other end");
            });
        }

        let served = std::iter::from_fn(|| checked.recv_timeout(SILENCE).ok()).collect();
        cluster.start_group(group);
        served
    })
}
