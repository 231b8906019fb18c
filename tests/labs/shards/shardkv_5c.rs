//! Lab 5C of 2025: several controllers at once, and old ones that come back.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use oarlock_shards::Error;

use super::lab_2025::{Lab, SECOND};
use crate::harness::own_process;
use crate::harness::shards::{ShardCluster, Tap};
use crate::sleep;

/// `TestPartitionControllerJoin5C`: a controller that was superseded does no harm when it comes
/// back.
#[test]
fn partition_controller_join_5c() {
    own_process!();
    let lab = Lab::new("(5C): partition controller in join", true);
    let group = lab.new_group();
    let old_ends = lab.new_client_ends();

    // The old controller gets stuck in the join of a group that is down, and is cut off.
    lab.crash_group(group);
    thread::scope(|scope| {
        let join =
            || lab.change(&mut lab.stored_controller(&old_ends), &ShardCluster::joining(&[group]));
        let old = scope.spawn(join);
        lab.wait_for_change();
        sleep(SECOND);
        old_ends.reach_only(&[]);
        sleep(SECOND);

        lab.start_group(group);
        lab.new_controller().recover(lab.deadline()).unwrap();
        assert!(lab.is_member(group), "the new controller did not finish the join");

        old_ends.reach_all();
        assert_eq!(old.join().unwrap(), Ok(()));
    });
    sleep(SECOND);
    lab.check_all();
    lab.end();
}

/// A scene that the course does not have: the steps of an old controller arrive late. Its tests cut
/// a controller off, which loses its calls, so none of them ever arrives.
///
/// The steps arrive once after their own change, and once after the next change has undone it. The
/// keys have newer versions by then.
#[test]
fn late_steps_5c() {
    own_process!();
    let lab = Lab::new("(5C, scene): late steps of an old controller", true);
    let tap = Arc::new(Tap::default());
    let group = lab.new_group();
    lab.change(&mut lab.tapped_controller(&tap), &ShardCluster::joining(&[group])).unwrap();
    lab.put_all();
    tap.repeat_all();
    lab.check_all();

    lab.leave(group);
    lab.put_all();
    tap.repeat_all();
    lab.crash_group(group);
    lab.check_all_are_served();
    lab.end();
}

/// For two seconds, four threads keep creating controllers that compete with each other.
fn concurrent_controllers(name: &'static str, reliable: bool) {
    const THREADS: usize = 4;

    let lab = Lab::new(name, reliable);
    let began = Instant::now();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while began.elapsed() < 2 * SECOND {
                    compete_to_join_and_leave(&lab);
                }
            });
        }
    });

    assert!(lab.query().num() >= 3, "no controller completed a join and a leave");
    lab.check_all();
    lab.end();
}

/// A new controller tries once to let a new group join. If the group has joined, the controller
/// retries until the group has left again.
fn compete_to_join_and_leave(lab: &Lab) {
    let mut controller = lab.new_controller();
    let group = lab.new_group();
    controller.recover(lab.deadline()).unwrap();

    let joined = lab.change(&mut controller, &ShardCluster::joining(&[group]));
    if joined != Err(Error::UnknownResult) {
        let expected = if lab.is_member(group) { Ok(()) } else { Err(Error::Superseded) };
        assert_eq!(joined, expected);
    }

    while lab.is_member(group) {
        let left = lab.change(&mut controller, &ShardCluster::leaving(&[group]));
        assert!(matches!(left, Ok(()) | Err(Error::Superseded | Error::UnknownResult)), "{left:?}");
    }
    lab.crash_group(group);
}

/// Controllers are cut off, superseded and connected again, while `clerks` put for a minute.
fn partition_recovery(name: &'static str, clerks: usize, reliable: bool) {
    let lab = Lab::new(name, reliable);
    let rounds = || lab.partition_controllers(if reliable { 5 } else { 3 }, true);
    if clerks == 0 {
        rounds();
    } else {
        lab.race_during(clerks, 60 * SECOND, rounds);
    }
    lab.end();
}

/// `TestConcurrentReliable5C`
#[test]
fn concurrent_reliable_5c() {
    own_process!();
    concurrent_controllers("(5C): concurrent controllers", true);
}

/// `TestPartitionRecoveryReliableNoClerk5C`
#[test]
fn partition_recovery_reliable_no_clerk_5c() {
    own_process!();
    partition_recovery("(5C): controllers come back", 0, true);
}

/// `TestPartitionRecoveryReliableClerks5C`
#[test]
fn partition_recovery_reliable_clerks_5c() {
    own_process!();
    partition_recovery("(5C): controllers come back, clerks", 5, true);
}

/// `TestAcquireLockConcurrentUnreliable5C`
#[test]
fn acquire_lock_concurrent_unreliable_5c() {
    own_process!();
    concurrent_controllers("(5C): concurrent controllers, unreliable net", false);
}

/// `TestPartitionRecoveryUnreliableNoClerk5C`
#[test]
fn partition_recovery_unreliable_no_clerk_5c() {
    own_process!();
    partition_recovery("(5C): controllers come back, unreliable net", 0, false);
}

/// `TestPartitionRecoveryUnreliableClerks5C`
#[test]
fn partition_recovery_unreliable_clerks_5c() {
    own_process!();
    partition_recovery("(5C): controllers come back, clerks, unreliable net", 5, false);
}
