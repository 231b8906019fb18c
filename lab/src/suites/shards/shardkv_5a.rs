//! Lab 5A of 2025: a controller that does not fail moves shards between groups.
//!
//! Every test of lab 5 ends with a check that its whole history is linearizable. In virtual time,
//! clerks race only as long as groups join and leave; in real time they race for as long as in the
//! course's tests.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use super::lab_2025::{FIRST, Lab, PAUSE_AFTER_CHANGE, SECOND, owner_of};
use crate::harness::StoredShards;
use crate::rt::{self, Instant, sleep};
use crate::shards::{Config, GroupId};
use crate::suites::common::{StopOnDrop, pause_in_virtual_time};

const MANY_GROUPS: usize = 8;

/// `TestInitQuery5A`: another controller finds the first configuration in the store.
pub fn init_query_5a(shards: StoredShards) {
    let lab = Lab::new(shards, "(5A): init and query", true);
    lab.check_current(&lab.toggled(&Config::default(), FIRST), "Init");
    lab.end();
}

/// `TestStaticOneShardGroup5A`: one group serves all keys, also after its leader has crashed.
pub fn static_one_shard_group_5a(shards: StoredShards) {
    let lab = Lab::new(shards, "(5A): one shard group", true);
    lab.check_all();
    // One of the servers is the leader.
    for server in 0..lab.group(FIRST).n {
        lab.group(FIRST).crash1(server);
        lab.check_all();
        lab.start_server(FIRST, server);
    }
    lab.end();
}

/// `TestJoinBasic5A`: a group that joins gets shards, and it alone serves them.
pub fn join_basic_5a(shards: StoredShards) {
    let lab = Lab::new(shards, "(5A): a group joins", true);
    let second = lab.join_new(1)[0];
    lab.check_shutdown(FIRST);
    lab.check_shutdown(second);
    lab.end();
}

/// `TestDeleteBasic5A`: the old group deletes the keys that have moved.
pub fn delete_basic_5a(shards: StoredShards) {
    const VALUE_BYTES: usize = 1000;
    const GROWTH_MAX: u64 = 5000;
    let lab = Lab::with(shards, "(5A): delete", true, Some(2000), VALUE_BYTES);
    let stored = |groups: &[GroupId]| -> u64 {
        // Write enough to trigger new snapshots. Then wait for a heartbeat, so that the followers
        // apply the last puts too.
        (0..2).for_each(|_| lab.put_all());
        sleep(SECOND);
        let sizes: Vec<_> = groups.iter().map(|&group| lab.group(group).snapshot_size()).collect();
        assert!(!sizes.contains(&0), "the groups {groups:?} have snapshots of {sizes:?} bytes");
        sizes.iter().sum()
    };
    let before = stored(&[FIRST]);
    let all_values = (lab.keys().len() * VALUE_BYTES) as u64;
    assert!(before >= all_values, "a snapshot of {before} bytes cannot hold all keys");

    let second = lab.join_new(1)[0];
    lab.check_all();
    let after = stored(&[FIRST, second]);
    assert!(
        after <= before + GROWTH_MAX,
        "one snapshot of {before} bytes became two of {after} in all: delete a shard once its new \
         group has it"
    );
    lab.end();
}

/// `TestJoinLeaveBasic5A`: a group that has left is not needed, and can join again.
pub fn join_leave_basic_5a(shards: StoredShards) {
    let lab = Lab::new(shards, "(5A): basic groups join and leave", true);
    let second = lab.join_new(1)[0];
    lab.check_shutdown(FIRST);
    lab.retire(&[FIRST]);
    lab.check_all();
    lab.start_group(FIRST);
    lab.toggle(FIRST);
    lab.check_all();
    lab.check_shutdown(second);
    lab.end();
}

/// `TestShutdown5A`: all groups crash, and find their shards again.
pub fn shutdown_5a(shards: StoredShards) {
    let lab = Lab::new(shards, "(5A): shutdown", true);
    let joined = lab.join_new(2);
    lab.check_shutdown(joined[0]);
    (FIRST..=joined[1]).for_each(|group| lab.crash_group(group));
    (FIRST..=joined[1]).for_each(|group| lab.start_group(group));
    lab.check_all();
    lab.end();
}

/// `TestProgressShutdown5A`: groups that are down do not hold up the others.
pub fn progress_shutdown_5a(shards: StoredShards) {
    let lab = Lab::new(shards, "(5A): progress while groups are down", true);
    let joined = lab.join_new(4);
    let (down, up) = joined.split_at(2);
    for &group in down {
        lab.crash_group(group);
    }
    let config = lab.query();

    let mut client = lab.client();
    let began = Instant::now();
    for key in lab.keys().filter(|&key| up.contains(&owner_of(&config, key))) {
        client.check(key);
    }
    assert!(began.elapsed() < 2 * SECOND, "the gets took {:?}, more than 2 s", began.elapsed());
    lab.end();
}

/// `TestProgressJoin5A`: groups serve the shards that stay while another group keeps joining and
/// leaving.
pub fn progress_join_5a(shards: StoredShards) {
    const GETS_MIN: usize = 100;
    const PAUSE_AFTER_GET: Duration = Duration::from_millis(5);
    let lab = &Lab::new(shards, "(5A): progress while a group joins and leaves", true);
    lab.join_new(4);
    let visitor = lab.new_group();
    let before = lab.query();
    let after = lab.toggled(&before, visitor);
    let stays = |&key: &usize| owner_of(&before, key) == owner_of(&after, key);
    let (mut keys, moving): (Vec<_>, Vec<_>) = lab.keys().partition(stays);
    if !rt::is_virtual() {
        // Read only from the groups that give up shards. In real time the gets run without a pause,
        // so the count of completed gets would otherwise be dominated by groups that no migration
        // affects.
        let donors: Vec<_> = moving.iter().map(|&key| owner_of(&before, key)).collect();
        keys.retain(|&key| donors.contains(&owner_of(&before, key)));
    }

    let done = &AtomicBool::new(false);
    rt::scope(|scope| {
        let _stop = StopOnDrop(done);
        scope.spawn(move || {
            while !done.load(SeqCst) {
                lab.toggle(visitor);
                pause_in_virtual_time(PAUSE_AFTER_CHANGE);
            }
        });

        let mut client = lab.client();
        let began = Instant::now();
        let mut gets = 0;
        while began.elapsed() < 4 * SECOND {
            client.check(keys[gets % keys.len()]);
            gets += 1;
            pause_in_virtual_time(PAUSE_AFTER_GET);
        }
        let took = began.elapsed();
        assert!(
            gets >= GETS_MIN && took < 8 * SECOND,
            "only {gets} gets in {took:?}: shards that stay must be served while others move"
        );
    });
    lab.end();
}

/// Eight groups join and leave, and no key is lost.
fn many_join_leave(shards: StoredShards, name: &'static str, reliable: bool) {
    let lab = Lab::new(shards, name, reliable);
    let joined = lab.join_new(MANY_GROUPS);
    // `check_shutdown` treats a call that has not returned for a while as blocked. Lost messages
    // also delay calls, so make the network reliable in virtual time. In real time the check waits
    // longer for the keys that must be served, so the network can stay unreliable.
    lab.root.set_reliable(reliable || rt::is_virtual());
    lab.check_shutdown(joined[0]);
    lab.root.set_reliable(reliable);
    lab.retire(&joined);
    lab.check_all();
    lab.end();
}

/// Clerks put while eight groups join and leave.
fn concurrent_clerks(shards: StoredShards, name: &'static str, clerks: usize, reliable: bool) {
    let lab = Lab::new(shards, name, reliable);
    lab.race_during(clerks, 20 * SECOND, || lab.retire(&lab.join_new(MANY_GROUPS)));
    lab.end();
}

/// `TestManyJoinLeaveReliable5A`
pub fn many_join_leave_reliable_5a(shards: StoredShards) {
    many_join_leave(shards, "(5A): many groups join and leave", true);
}

/// `TestManyJoinLeaveUnreliable5A`
pub fn many_join_leave_unreliable_5a(shards: StoredShards) {
    many_join_leave(shards, "(5A): many groups join and leave, unreliable net", false);
}

/// `TestOneConcurrentClerkReliable5A`
pub fn one_concurrent_clerk_reliable_5a(shards: StoredShards) {
    concurrent_clerks(shards, "(5A): one concurrent clerk", 1, true);
}

/// `TestManyConcurrentClerkReliable5A`
pub fn many_concurrent_clerk_reliable_5a(shards: StoredShards) {
    concurrent_clerks(shards, "(5A): many concurrent clerks", 10, true);
}

/// `TestOneConcurrentClerkUnreliable5A`
pub fn one_concurrent_clerk_unreliable_5a(shards: StoredShards) {
    concurrent_clerks(shards, "(5A): one concurrent clerk, unreliable net", 1, false);
}

/// `TestManyConcurrentClerkUnreliable5A`
pub fn many_concurrent_clerk_unreliable_5a(shards: StoredShards) {
    concurrent_clerks(shards, "(5A): many concurrent clerks, unreliable net", 10, false);
}
