//! Checks that both forms of the lab make.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use crossbeam_channel::unbounded;
use oarlock_shards::{Config, GroupId};

use crate::harness::shards::{Client, ShardCluster};

/// When no call has ended for so long, the others are taken to wait for ever.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// Checks that `config` has exactly `groups`, which own all shards, evenly.
#[track_caller]
pub(super) fn check_config(config: &Config, groups: &[u64]) {
    let found: BTreeSet<u64> = config.groups().keys().map(|group| group.0).collect();
    assert_eq!(found, groups.iter().copied().collect(), "the groups");
    let count =
        |&group| (0..config.shards()).filter(|&s| config.owner(s) == Some(GroupId(group))).count();
    let counts: Vec<usize> = groups.iter().map(count).collect();
    if let Some((most, least)) = counts.iter().max().zip(counts.iter().min()) {
        assert_eq!(
            counts.iter().sum::<usize>(),
            usize::from(config.shards()),
            "owned shards: {config:?}"
        );
        assert!(most - least <= 1, "not balanced: {config:?}");
    }
}

/// Shuts `group` down, and has a fresh client `check` each of so many keys. Returns the keys whose check has ended when
/// [`SILENCE`] sets in. Then starts the group again, and the other checks end.
pub(super) fn served_without(
    cluster: &ShardCluster,
    group: u64,
    keys: usize,
    check: impl Fn(&mut Client<'_>, usize) + Sync,
) -> Vec<usize> {
    cluster.shut_group(group);
    let (done, ended) = unbounded();
    thread::scope(|scope| {
        for key in 0..keys {
            let (check, done) = (&check, &done);
            scope.spawn(move || {
                check(&mut Client::new(cluster), key);
                done.send(key).expect("the test holds the other end");
            });
        }
        let served = std::iter::from_fn(|| ended.recv_timeout(SILENCE).ok()).collect();
        cluster.start_group(group);
        served
    })
}
