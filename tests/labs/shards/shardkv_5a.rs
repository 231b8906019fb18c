//! Lab 5A of 2025: a controller that does not fail moves shards between groups.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use oarlock_shards::{Change, Config};

use super::checks::check_config;
use super::lab_2025::{FIRST, Lab, SECOND};
use crate::StopOnDrop;
use crate::harness::shards::{Client, ShardCluster};
use crate::harness::{KvSetup, own_process};

const MANY_GROUPS: usize = 8;

/// `TestInitQuery5A`, and `TestBasic` of the configurations: the first configuration is stored, and
/// the following ones are balanced.
#[test]
fn init_query_5a() {
    own_process!();
    let lab = Lab::new("(5A): init and query", true);
    let join = ShardCluster::joining;
    let leave = ShardCluster::leaving;

    let mut config = lab.query();
    assert_eq!(config, Config::new(12).unwrap().changed(&join(&[FIRST])).unwrap());
    assert_eq!(config.num(), 1);
    check_config(&config, &[FIRST]);

    for (change, groups) in [(join(&[2]), &[1, 2][..]), (leave(&[1]), &[2]), (leave(&[2]), &[])] {
        config = config.changed(&change).unwrap();
        check_config(&config, groups);
        assert_eq!(Change::Join(config.groups().clone()), join(groups));
    }
    lab.end();
}

/// `TestStaticOneShardGroup5A`: one group serves all keys, also after its leader has crashed.
#[test]
fn static_one_shard_group_5a() {
    own_process!();
    let lab = Lab::new("(5A): one shard group", true);
    lab.check_all();
    lab.group(FIRST).crash1(lab.leader(FIRST));
    lab.check_all();
    lab.end();
}

/// `TestJoinBasic5A`: a group that joins gets shards, and it alone serves them.
#[test]
fn join_basic_5a() {
    own_process!();
    let lab = Lab::new("(5A): a group joins", true);
    let second = lab.join_new(1)[0];
    assert_eq!(lab.query().num(), 2);
    lab.check_shutdown(FIRST);
    lab.check_shutdown(second);
    lab.end();
}

/// `TestDeleteBasic5A`: the old group deletes the keys that have moved.
///
/// In the lab, gets fill the log and so cause new snapshots. Our gets do not touch the log, so this
/// test puts all keys again. It measures the snapshots that the groups have stored.
#[test]
fn delete_basic_5a() {
    own_process!();
    let setup =
        KvSetup { name: "(5A): delete", servers: 1, reliable: true, maxraftstate: Some(10_000) };
    let lab = Lab::with(setup, 1000);
    let stored = |groups: &[u64]| -> u64 {
        (0..2).for_each(|_| lab.put_all());
        let size = |group| Some(lab.group(group).snapshot_size()).filter(|&bytes| bytes > 0);
        groups.iter().map(|&group| lab.wait_for("a snapshot", || size(group))).sum()
    };
    let before = stored(&[FIRST]);
    assert!(before >= 60_000, "a snapshot of {before} bytes cannot hold all keys");
    let second = lab.join_new(1)[0];
    lab.check_all();
    let after = stored(&[FIRST, second]);
    assert!(after <= before + 10_000, "{before} bytes became {after}");
    lab.end();
}

/// `TestJoinLeaveBasic5A`: a group that has left is not needed, and can join again.
#[test]
fn join_leave_basic_5a() {
    own_process!();
    let lab = Lab::new("(5A): basic groups join and leave", true);
    let second = lab.join_new(1)[0];
    lab.check_shutdown(FIRST);
    lab.retire(&[FIRST]);
    assert!(!lab.is_member(FIRST));
    lab.check_all();
    lab.start_group(FIRST);
    lab.join(FIRST);
    lab.check_all();
    lab.check_shutdown(second);
    lab.end();
}

/// `TestShutdown5A`: all groups crash, and find their shards again.
#[test]
fn shutdown_5a() {
    own_process!();
    let lab = Lab::new("(5A): shutdown", true);
    let joined = lab.join_new(2);
    lab.check_shutdown(joined[0]);
    (FIRST..=joined[1]).for_each(|group| lab.crash_group(group));
    (FIRST..=joined[1]).for_each(|group| lab.start_group(group));
    lab.check_all();
    lab.end();
}

/// `TestProgressShutdown5A`: groups that are down do not hold up the others.
#[test]
fn progress_shutdown_5a() {
    own_process!();
    let lab = Lab::new("(5A): progress while groups are down", true);
    let joined = lab.join_new(4);
    joined[..2].iter().for_each(|&group| lab.crash_group(group));
    let keys = lab.keys_of(&lab.query(), &joined[2..]);

    let mut client = Client::new(&lab);
    let began = Instant::now();
    for key in keys {
        lab.check(&mut client, key);
    }
    assert!(began.elapsed() < 2 * SECOND, "the gets took {:?}", began.elapsed());
    lab.end();
}

/// `TestProgressJoin5A`: groups serve the shards that stay while another group keeps joining and
/// leaving.
#[test]
fn progress_join_5a() {
    own_process!();
    let lab = &Lab::new("(5A): progress while a group joins and leaves", true);
    let groups = [lab.join_new(4), vec![FIRST]].concat();
    let before = lab.query();
    let visitor = lab.new_group();

    // Read the keys that stay at those groups that give other keys to the visitor.
    let after = before.changed(&ShardCluster::joining(&[visitor])).unwrap();
    let gives_keys =
        |group: &u64| lab.keys_of(&before, &[*group]) != lab.keys_of(&after, &[*group]);
    let keys = lab.keys_of(&after, &groups.into_iter().filter(gives_keys).collect::<Vec<_>>());

    let done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(done);
        scope.spawn(move || {
            while !done.load(Ordering::SeqCst) {
                lab.join(visitor);
                lab.leave(visitor);
            }
        });

        let mut client = Client::new(lab);
        let began = Instant::now();
        let mut gets = 0;
        while began.elapsed() < 4 * SECOND {
            lab.check(&mut client, keys[gets % keys.len()]);
            gets += 1;
        }
        assert!(
            gets >= 100 && began.elapsed() < 8 * SECOND,
            "{gets} gets in {:?}",
            began.elapsed()
        );
    });
    lab.end();
}

/// Eight groups join and leave, and no key is lost.
fn many_join_leave(name: &'static str, reliable: bool) {
    let lab = Lab::new(name, reliable);
    let joined = lab.join_new(MANY_GROUPS);
    lab.check_shutdown(joined[0]);
    lab.retire(&joined);
    lab.check_all();
    lab.end();
}

/// Clerks put for twenty seconds, while eight groups join and leave.
fn concurrent_clerks(name: &'static str, clerks: usize, reliable: bool) {
    let lab = Lab::new(name, reliable);
    lab.race_during(clerks, 20 * SECOND, || lab.retire(&lab.join_new(MANY_GROUPS)));
    lab.end();
}

/// `TestManyJoinLeaveReliable5A`
#[test]
fn many_join_leave_reliable_5a() {
    own_process!();
    many_join_leave("(5A): many groups join and leave", true);
}

/// `TestOneConcurrentClerkReliable5A`
#[test]
fn one_concurrent_clerk_reliable_5a() {
    own_process!();
    concurrent_clerks("(5A): one concurrent clerk", 1, true);
}

/// `TestManyConcurrentClerkReliable5A`
#[test]
fn many_concurrent_clerk_reliable_5a() {
    own_process!();
    concurrent_clerks("(5A): many concurrent clerks", 10, true);
}

/// `TestManyJoinLeaveUnreliable5A`
#[test]
fn many_join_leave_unreliable_5a() {
    own_process!();
    many_join_leave("(5A): many groups join and leave, unreliable net", false);
}

/// `TestOneConcurrentClerkUnreliable5A`
#[test]
fn one_concurrent_clerk_unreliable_5a() {
    own_process!();
    concurrent_clerks("(5A): one concurrent clerk, unreliable net", 1, false);
}

/// `TestManyConcurrentClerkUnreliable5A`
#[test]
fn many_concurrent_clerk_unreliable_5a() {
    own_process!();
    concurrent_clerks("(5A): many concurrent clerks, unreliable net", 10, false);
}
