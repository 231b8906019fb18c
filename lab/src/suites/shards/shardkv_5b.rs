//! Lab 5B of 2025: a change continues after a group or the controller has failed.

use super::lab_2025::{FIRST, Lab, SECOND};
use super::stuck::{Change, supersede_controllers};
use crate::harness::{ChangeResult, StoredShards};
use crate::rt::{self, Instant, sleep};

/// `TestJoinLeave5B`: a shard migration waits while its source group or its destination group is
/// down, and then completes.
pub fn join_leave_5b(shards: StoredShards) {
    let lab = Lab::new(shards, "(5B): join and leave while a group is down", true);
    let second = lab.new_group();
    for (down, group) in [(FIRST, second), (second, FIRST)] {
        let change = Change::stuck_at(&lab, down, group);
        let next = change.next.clone();
        lab.start_group(down);
        let began = Instant::now();
        change.finish_as(ChangeResult::Made);
        let took = began.elapsed();
        assert!(
            took <= lab.clients.resume_time_max(),
            "the change ended {took:?} after its group was back"
        );
        lab.check_current(&next, "the change has ended");
    }
    lab.check_all();
    lab.end();
}

/// `TestRecoverCtrler5B`: a new controller finishes the change of one that is gone.
pub fn recover_ctrler_5b(shards: StoredShards) {
    let lab = Lab::new(shards, "(5B): recover controller", true);
    supersede_controllers(&lab, 5, false);
    lab.end();
}

/// An additional test that the course does not have. The source group restarts from a snapshot in
/// the middle of a migration, and clients then put all keys. At that point the controller has
/// already read a shard from the source group, and is waiting for the destination group.
pub fn restart_in_a_move_5b(shards: StoredShards) {
    let lab = &Lab::with(shards, "(5B, scene): a restart in a move", true, Some(1), 20);
    let group = lab.new_group();
    let change = Change::stuck_at(lab, group, group);
    lab.crash_group(FIRST);
    lab.start_group(FIRST);

    lab.set_hint("a frozen shard must refuse puts, also after its group has restarted");
    rt::scope(|scope| {
        scope.spawn(|| lab.put_all());
        sleep(3 * SECOND);
        lab.start_group(group);
    });
    change.finish_as(ChangeResult::Made);
    lab.check_all();
    lab.end();
}
