//! Lab 5C of 2025: several controllers at once, and old ones that come back.

use std::thread;
use std::time::Instant;

use oarlock_shards::Error;

use super::lab_2025::{Lab, SECOND};
use crate::harness::own_process;
use crate::harness::shards::ShardCluster;
use crate::sleep;

/// `TestPartitionControllerJoin5C`: a controller that was superseded does no harm when it comes back.
#[test]
fn partition_controller_join_5c() {
    own_process!();
    let lab = Lab::new("(5C): partition controller in join", true);
    let (group, line) = (lab.new_group(), lab.line());
    lab.shut_group(group);
    thread::scope(|scope| {
        let join = || lab.change(&mut lab.controller(&line), &ShardCluster::joining(&[group]));
        let old = scope.spawn(join);
        lab.pending();
        sleep(SECOND);
        line.reach_only(&[]);
        sleep(SECOND);
        lab.start_group(group);
        lab.new_controller().recover(lab.deadline()).unwrap();
        assert!(lab.is_member(group), "the new controller did not finish the join");
        line.reach_all();
        assert_eq!(old.join().unwrap(), Ok(()));
    });
    sleep(SECOND);
    lab.check_all();
    lab.end();
}

/// For two seconds four threads make controllers, each of which tries to have a group join and leave.
fn concurrent_controllers(name: &'static str, reliable: bool) {
    let lab = Lab::new(name, reliable);
    let began = Instant::now();
    let contender = || {
        while began.elapsed() < 2 * SECOND {
            let (mut controller, group) = (lab.new_controller(), lab.new_group());
            controller.recover(lab.deadline()).unwrap();
            let joined = lab.change(&mut controller, &ShardCluster::joining(&[group]));
            if joined != Err(Error::UnknownResult) {
                assert_eq!(
                    joined,
                    if lab.is_member(group) { Ok(()) } else { Err(Error::Superseded) }
                );
            }
            while lab.is_member(group) {
                let left = lab.change(&mut controller, &ShardCluster::leaving(&[group]));
                assert!(
                    matches!(left, Ok(()) | Err(Error::Superseded | Error::UnknownResult)),
                    "{left:?}"
                );
            }
            lab.shut_group(group);
        }
    };
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(contender)));
    assert!(lab.query().num() >= 3, "no controller had its way");
    lab.check_all();
    lab.end();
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
