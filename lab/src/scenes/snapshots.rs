//! Scenes about the interaction of snapshots with the entries in a peer's log. The service takes a
//! snapshot after every tenth entry.

use std::time::Duration;

use super::stage::{SETTLE_TIME, Theatre, WAIT_MAX, require, wait_until};
use crate::harness::Setup;
use crate::net::Leg;
use crate::rt::sleep;

const THREE: usize = 3;
/// Enough commands for one snapshot, and some entries after it.
const COMMANDS: usize = 12;

/// A delayed snapshot arrives at a follower that has already applied later entries.
///
/// Finds a follower that goes back to the old snapshot.
pub fn old_snapshot_2d(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2D, scene): an old snapshot", THREE).with_snapshots());
    let [leader, follower, _] = stage.leader_first_after_agreement();
    stage.hold(leader, follower, Leg::Request, true);
    stage.submit(leader, COMMANDS);
    wait_until(SETTLE_TIME, || stage.state(leader).snapshot_index > 0);
    let last_call = || stage.last_request(leader, follower).map(|(id, _)| id);
    let before = last_call();
    wait_until(SETTLE_TIME, || last_call() != before);
    sleep(Duration::from_millis(2));

    stage.hold(leader, follower, Leg::Request, false);
    stage.agree(COMMANDS, THREE);
    stage.release(Leg::Request);
    stage.agree(1, THREE);
    stage.end();
}

/// A snapshot arrives at a follower that has the entries after it, but does not know that any of
/// them is committed.
///
/// Finds a follower that discards those entries, although it has acknowledged them.
pub fn snapshot_before_tail_2d(theatre: Theatre) {
    let setup = Setup::new("(2D, scene): a snapshot before acknowledged entries", THREE);
    let stage = theatre.open(setup.with_snapshots());
    let [leader, follower, other] = stage.leader_first_after_agreement();
    stage.hold(leader, follower, Leg::Reply, true);
    stage.hold(leader, other, Leg::Reply, true);
    let last = stage.submit(leader, COMMANDS);
    wait_until(SETTLE_TIME, || stage.state(follower).last_index() >= last);

    stage.hold(leader, other, Leg::Reply, false);
    wait_until(WAIT_MAX, || stage.state(follower).snapshot_index > 0);
    stage.hold(leader, follower, Leg::Reply, false);
    stage.release(Leg::Reply);
    stage.agree(1, THREE);
    stage.end();
}

/// A snapshot arrives at an old leader whose uncommitted entries reach beyond it.
///
/// Finds a follower that keeps those entries, although they conflict with the snapshot.
pub fn snapshot_over_conflict_2d(theatre: Theatre) {
    let setup = Setup::new("(2D, scene): a snapshot over conflicting entries", THREE);
    let stage = theatre.open(setup.with_snapshots());
    let [old, ..] = stage.leader_first_after_agreement::<THREE>();
    stage.disconnect(old);
    stage.submit(old, 2 * COMMANDS);
    stage.agree(COMMANDS, THREE - 1);
    stage.connect(old);
    stage.agree(1, THREE);
    stage.end();
}

/// A snapshot has emptied a peer's log. That peer and one with an older log ask each other for votes.
///
/// Finds a peer that reports 0 as the last term or the last index of an empty log, instead of the
/// snapshot's term and index.
pub fn emptied_log_2d(theatre: Theatre) {
    /// The index of the service's first snapshot.
    const SNAPSHOT_INDEX: u64 = 9;
    let setup = Setup::new("(2D, scene): an election with an emptied log", THREE);
    let stage = theatre.open(setup.with_snapshots());
    let [_, emptied, behind] = stage.leader_first_after_agreement();
    stage.disconnect(behind);
    for _ in stage.state(emptied).last_index()..SNAPSHOT_INDEX {
        stage.agree(1, THREE - 1);
    }
    wait_until(SETTLE_TIME, || stage.state(emptied).log.is_empty());

    stage.relink(|from, to| Some(from == behind && to == emptied));
    let term = stage.state(emptied).term;
    stage.elect_unless(behind, &[emptied], || stage.state(emptied).term > term + 1);

    stage.connect_only(&[emptied, behind]);
    let has_leader = || stage.simulated.leader_among([emptied, behind].into_iter()).is_some();
    let what = format!(
        "S{behind} does not elect S{emptied}, whose log is more up to date: the last entry of an \
         empty log is that of the snapshot"
    );
    require(wait_until(4 * WAIT_MAX, has_leader), "section 7", &[emptied, behind], what);
    stage.connect_all();
    stage.agree(1, THREE);
    stage.end();
}
