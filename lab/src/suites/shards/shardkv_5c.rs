//! Lab 5C of 2025: several controllers at once, and old ones that come back.

use std::time::Duration;

use super::lab_2025::{FIRST, Lab, PAUSE_AFTER_CHANGE, SECOND, check_result, describe_change};
use super::stuck::{Change, supersede_controllers};
use crate::harness::{ChangeResult, StoredShards};
use crate::record::FIRST_CLERK;
use crate::rt::{self, Instant, sleep};
use crate::shards::GroupId;
use crate::suites::common::pause_in_virtual_time;

/// `TestPartitionControllerJoin5C`: a controller that was superseded does no harm when it comes
/// back.
pub fn partition_controller_join_5c(shards: StoredShards) {
    let lab = Lab::new(shards, "(5C): partition controller in join", true);
    let group = lab.new_group();
    let old = Change::stuck_at(&lab, group, group);
    old.supersede(group);
    lab.put_all();

    lab.set_hint("the steps of a superseded controller must change nothing");
    old.finish_as(ChangeResult::Made);
    sleep(SECOND);
    lab.check_all();
    lab.end();
}

/// An additional test that the course does not have: the migration requests of an old controller
/// arrive late. The course's tests only disconnect a controller, which drops its requests, so they
/// never arrive late.
///
/// This test delivers the requests twice more: once after their own configuration change has
/// finished, and once after the next change has undone it. The keys have newer versions by then.
pub fn late_steps_5c(shards: StoredShards) {
    let lab = Lab::new(shards, "(5C, scene): late steps of an old controller", true);
    let group = lab.new_group();
    let mut steps = lab.overhear(|| lab.toggle(group));
    steps.retain(|request| request.from >= FIRST_CLERK);
    let repeat = || {
        lab.put_all();
        lab.repeat(&steps);
        sleep(Duration::from_millis(500));
    };

    repeat();
    lab.set_hint("the steps of a finished change arrived again: install a shard only once");
    lab.check_all();

    lab.toggle(group);
    repeat();
    lab.set_hint(
        "the steps of an earlier change arrived again: a group must refuse a step whose \
         configuration is older than the last that it has seen for the shard",
    );
    lab.crash_group(group);
    lab.check_all_within(lab.clients.get_time_max());
    lab.end();
}

/// A scene that the course does not have: two controllers begin different changes with the same
/// number, while a group that both need is down.
pub fn rival_changes_5c(shards: StoredShards) {
    let lab = Lab::new(shards, "(5C, scene): two changes with one number", true);
    let one = lab.new_group();
    let other = lab.new_group();
    let first = Change::stuck_at(&lab, FIRST, one);
    let expected = first.next.clone();
    let second = Change::begin(&lab, other);
    lab.start_group(FIRST);

    lab.set_hint(
        "of two changes with one number, only the one that was stored first may move shards",
    );
    first.finish_as(ChangeResult::Made);
    second.finish_as(ChangeResult::Superseded);
    lab.check_current(&expected, "both changes have ended");
    lab.crash_group(other);
    lab.check_all();
    lab.end();
}

/// For two seconds, four threads keep creating controllers that compete with each other.
fn concurrent_controllers(shards: StoredShards, name: &'static str, reliable: bool) {
    const THREADS: usize = 4;
    let lab = &Lab::new(shards, name, reliable);
    let groups: Vec<_> = (0..THREADS).map(|_| lab.new_group()).collect();
    let began = Instant::now();
    rt::scope(|scope| {
        for &group in &groups {
            scope.spawn(move || {
                while began.elapsed() < 2 * SECOND {
                    compete_to_join_and_leave(lab, group);
                    pause_in_virtual_time(PAUSE_AFTER_CHANGE);
                }
            });
        }
    });
    let last = lab.query();
    assert!(last.num >= 3, "no controller completed a join and a leave");

    // No key needs a group that has left.
    for group in groups.into_iter().filter(|group| !last.groups.contains_key(group)) {
        lab.crash_group(group);
    }
    lab.check_all();
    lab.end();
}

/// A new controller tries once to let `group` join. If the group has joined, the controller retries
/// until the group has left again.
fn compete_to_join_and_leave(lab: &Lab, group: GroupId) {
    const PAUSE_AFTER_ATTEMPT: Duration = Duration::from_millis(20);
    let mut controller = lab.controller();
    lab.call("Recover".to_owned(), || controller.recover());
    let mut config = lab.query();
    loop {
        let next = lab.toggled(&config, group);
        let what = describe_change(&next, group);
        let joins = next.groups.contains_key(&group);
        let (result, _) = lab.call(what.clone(), || controller.change_to(next));
        pause_in_virtual_time(PAUSE_AFTER_ATTEMPT);
        config = lab.query();

        // No other thread lets this group join or leave.
        let is_member = config.groups.contains_key(&group);
        if result != ChangeResult::Unknown {
            let expected =
                if is_member == joins { ChangeResult::Made } else { ChangeResult::Superseded };
            check_result(result, expected, &what);
        }
        if !is_member {
            return;
        }
    }
}

/// Controllers are cut off, superseded and connected again, while `clerks` put.
fn partition_recovery(shards: StoredShards, name: &'static str, clerks: usize, reliable: bool) {
    let lab = Lab::new(shards, name, reliable);
    let rounds = if reliable { 5 } else { 3 };
    let race_time = if clerks == 0 { Duration::ZERO } else { 60 * SECOND };
    lab.race_during(clerks, race_time, || supersede_controllers(&lab, rounds, true));
    lab.end();
}

/// `TestConcurrentReliable5C`
pub fn concurrent_reliable_5c(shards: StoredShards) {
    concurrent_controllers(shards, "(5C): concurrent controllers", true);
}

/// `TestAcquireLockConcurrentUnreliable5C`
pub fn acquire_lock_concurrent_unreliable_5c(shards: StoredShards) {
    concurrent_controllers(shards, "(5C): concurrent controllers, unreliable net", false);
}

/// `TestPartitionRecoveryReliableNoClerk5C`
pub fn partition_recovery_reliable_no_clerk_5c(shards: StoredShards) {
    partition_recovery(shards, "(5C): controllers come back", 0, true);
}

/// `TestPartitionRecoveryUnreliableNoClerk5C`
pub fn partition_recovery_unreliable_no_clerk_5c(shards: StoredShards) {
    partition_recovery(shards, "(5C): controllers come back, unreliable net", 0, false);
}

/// `TestPartitionRecoveryReliableClerks5C`
pub fn partition_recovery_reliable_clerks_5c(shards: StoredShards) {
    partition_recovery(shards, "(5C): controllers come back, clerks", 5, true);
}

/// `TestPartitionRecoveryUnreliableClerks5C`
pub fn partition_recovery_unreliable_clerks_5c(shards: StoredShards) {
    partition_recovery(shards, "(5C): controllers come back, clerks, unreliable net", 5, false);
}
