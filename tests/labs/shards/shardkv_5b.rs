//! Lab 5B of 2025: a change continues after a group or the controller has failed.

use std::sync::Arc;
use std::thread;

use crossbeam_channel::bounded;

use super::lab_2025::{FIRST, Lab, SECOND};
use crate::harness::shards::{ShardCluster, Tap};
use crate::harness::{KvSetup, own_process};

/// Checks that `change` waits while `group` is down, and ends soon after it is back.
fn check_waits_for(lab: &Lab, group: u64, change: impl FnOnce() + Send) {
    let before = lab.query().num();
    lab.crash_group(group);

    let (on_done, done) = bounded(1);
    thread::scope(|scope| {
        scope.spawn(|| {
            change();
            on_done.send(())
        });
        assert!(
            done.recv_timeout(2 * SECOND).is_err(),
            "the change ended while group {group} is down"
        );
        lab.start_group(group);
        done.recv_timeout(2 * SECOND).expect("the change did not complete");
    });
    assert_eq!(lab.query().num(), before + 1);
}

/// `TestJoinLeave5B`: a move waits for its old group, and for its new one.
#[test]
fn join_leave_5b() {
    own_process!();
    let lab = Lab::new("(5B): join and leave while a group is down", true);
    let second = lab.new_group();
    check_waits_for(&lab, FIRST, || lab.join(second));
    check_waits_for(&lab, second, || lab.leave(FIRST));
    lab.check_all();
    lab.end();
}

/// A scene that the course does not have: the old group restarts from a snapshot in the middle of a
/// move, after clients have changed keys that were already copied.
#[test]
fn restart_in_a_move_5b() {
    /// So large that the keys of a shard need several pages.
    const VALUE_BYTES: usize = 10_000;
    own_process!();
    let name = "(5B, scene): a restart in the middle of a move";
    let setup = KvSetup { name, servers: 1, reliable: true, maxraftstate: Some(10_000) };
    let lab = Lab::with(setup, VALUE_BYTES);
    let tap = Arc::new(Tap::default());
    let group = lab.new_group();

    // Only a page on its way to the new group is this large.
    tap.hold_from(Some(VALUE_BYTES));
    thread::scope(|scope| {
        let join = ShardCluster::joining(&[group]);
        let (lab, tap) = (&lab, &tap);
        scope.spawn(move || lab.change(&mut lab.tapped_controller(tap), &join).unwrap());
        lab.wait_for("the first page", || tap.is_holding().then_some(()));
        lab.put_all();
        lab.crash_group(FIRST);
        lab.start_group(FIRST);
        tap.hold_from(None);
    });
    lab.check_all();
    lab.end();
}

/// `TestRecoverCtrler5B`: a new controller finishes the change of one that is gone.
#[test]
fn recover_ctrler_5b() {
    own_process!();
    let lab = Lab::new("(5B): recover controller", true);
    lab.partition_controllers(5, false);
    lab.end();
}
