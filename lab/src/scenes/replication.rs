//! Scenes of logs that differ, and of messages that arrive late.

use std::time::Duration;

use super::stage::{SETTLE_TIME, Theatre, WAIT_MAX, require, wait_until};
use crate::harness::Setup;
use crate::net::Leg;
use crate::record::Role;
use crate::rt::sleep;

const THREE: usize = 3;
const FIVE: usize = 5;

/// An old leader with a long log of uncommitted entries requests the vote of a peer whose log is
/// shorter but more up to date.
///
/// Finds a voter that compares logs by length, or not at all.
pub fn longer_stale_log_2b(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2B, scene): a longer log of an earlier term", THREE));
    let [old, first, second] = stage.leader_first_after_agreement();
    stage.disconnect(old);
    stage.submit(old, 3);
    stage.agree(1, THREE - 1);
    let [new, ..] = stage.leader_first::<THREE>();
    let voter = if new == first { second } else { first };

    stage.relink(|from, to| Some(from == old && to == voter));
    sleep(2 * WAIT_MAX);
    stage.connect_all();
    stage.agree(1, THREE);
    stage.end();
}

/// An old leader reconnects with uncommitted entries. The other peers have meanwhile committed
/// different entries at those indexes.
///
/// Finds a follower that checks only the length of its log, and one that commits entries which it
/// has not compared with the leader's.
pub fn stale_tail_2b(theatre: Theatre) {
    const ROUNDS: usize = 4;
    let stage =
        theatre.open(Setup::new("(2B, scene): uncommitted entries of an old leader", THREE));
    for round in 0..ROUNDS {
        let [old, first, second] = stage.leader_first_after_agreement();
        stage.disconnect(old);
        stage.submit(old, 3);
        stage.agree(2, THREE - 1);
        if round % 2 == 1 {
            // After another election, the leader's first message follows the newer entries.
            stage.connect_only(&[]);
            sleep(WAIT_MAX / 2);
            stage.connect_only(&[first, second]);
            stage.leader_first::<THREE>();
        }
        stage.connect_all();
        sleep(SETTLE_TIME);
    }
    stage.agree(1, THREE);
    stage.end();
}

/// A delayed `AppendEntries` arrives after newer requests that carried more entries.
///
/// Finds a follower that truncates its log without a conflict.
pub fn late_append_2b(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2B, scene): an AppendEntries that was overtaken", THREE));
    let [leader, follower, _] = stage.leader_first_after_agreement();
    stage.hold(leader, follower, Leg::Request, true);
    stage.submit(leader, 1);
    let held = || stage.last_request(leader, follower).map(|(id, _)| id);
    let before = held();
    wait_until(SETTLE_TIME, || held() != before);
    sleep(Duration::from_millis(2));

    stage.hold(leader, follower, Leg::Request, false);
    let last = stage.submit(leader, 2);
    wait_until(SETTLE_TIME, || stage.state(follower).last_index() >= last);
    stage.release(Leg::Request);
    stage.agree(1, THREE);
    stage.end();
}

/// A follower's acknowledgement of some entries is delayed. Before it arrives, the leader is
/// deposed, loses those entries, is elected again, and appends a different entry at the same index.
///
/// Finds a leader that accepts a reply to a request of an earlier term, and one that keeps
/// `matchIndex` from an earlier term.
pub fn late_append_reply_2b(theatre: Theatre) {
    let stage =
        theatre.open(Setup::new("(2B, scene): an acknowledgement of an earlier term", FIVE));
    for is_late in [true, false] {
        let [leader, follower, a, b, c] = stage.leader_first_after_agreement();
        stage.connect_only(&[leader, follower]);
        stage.hold(leader, follower, Leg::Reply, is_late);
        let last = stage.submit(leader, 2);
        wait_until(SETTLE_TIME, || stage.state(follower).last_index() >= last);
        sleep(Duration::from_millis(2));
        stage.hold(leader, follower, Leg::Reply, false);

        // The other three replace the leader's two entries with one.
        stage.connect_only(&[a, b, c]);
        stage.agree(1, 3);
        stage.connect(leader);
        wait_until(WAIT_MAX, || stage.state(leader).last_index() < last);

        // If the leader counted the stale acknowledgement, the new entry would seem to be on a
        // majority, although only one follower has it.
        if stage.elect(leader, &[a, b, c]) {
            stage.connect_only(&[leader, a]);
            stage.submit(leader, 1);
            sleep(SETTLE_TIME);
        }
        stage.release(Leg::Reply);
        sleep(SETTLE_TIME);
        stage.connect_all();
    }
    stage.agree(1, FIVE);
    stage.end();
}

/// A leader has an entry of an earlier term, and copies it to a majority (Figure 8 c).
///
/// Finds a leader that commits that entry by counting replicas. The scene goes on to Figure 8 d,
/// where another leader rightly overwrites the entry.
pub fn figure_8_staged_2c(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2C, scene): Figure 8, step by step", FIVE));
    let [s1, s2, s3, s4, s5] = stage.leader_first_after_agreement();

    // (a) The leader copies an entry to one follower, and crashes.
    stage.connect_only(&[s1, s2]);
    let index = stage.submit(s1, 1);
    wait_until(SETTLE_TIME, || stage.state(s2).last_index() >= index);
    stage.crash1(s1);

    // (b) Another peer is elected, accepts another entry for that index, and crashes.
    stage.elect(s5, &[s3, s4]);
    stage.disconnect(s5);
    stage.submit(s5, 1);
    sleep(SETTLE_TIME / 10);
    stage.crash1(s5);

    // (c) The first leader is elected again, and copies its entry to a majority.
    stage.start1(s1);
    stage.elect(s1, &[s2, s3]);
    sleep(SETTLE_TIME);
    stage.crash1(s1);

    // (d) The other leader is elected again, and overwrites the entry.
    stage.start1(s5);
    stage.elect(s5, &[s2, s3, s4]);
    sleep(SETTLE_TIME);
    stage.revive();
    stage.connect_all();
    stage.agree(1, FIVE);
    stage.end();
}

/// A follower's log differs from the leader's in 500 entries of one term, on a slow network.
///
/// Finds a leader that decrements `nextIndex` by only one entry for each rejected `AppendEntries`.
pub fn long_conflict_2c(theatre: Theatre) {
    const ENTRIES: usize = 500;
    let stage = theatre.open(Setup::new("(2C, scene): a long conflict", THREE));
    let [old, first, second] = stage.leader_first_after_agreement();
    stage.disconnect(old);
    stage.submit(old, ENTRIES);
    let [new, ..] = stage.leader_first::<THREE>();
    stage.submit(new, ENTRIES);
    stage.agree(1, THREE - 1);

    // Force a new election. A new leader sets `nextIndex` to the end of its log, and must search
    // backwards from there.
    stage.start1(first);
    stage.start1(second);
    stage.connect_only(&[first, second]);
    let [leader, ..] = stage.leader_first::<THREE>();
    stage.set_latency(Duration::from_millis(20));
    stage.connect(old);
    let has_caught_up = || {
        let last = stage.state(old).last_entry();
        stage.state(old).role == Role::Follower && last == stage.state(leader).last_entry()
    };
    let what = format!(
        "S{old} has not caught up in 10 s, at 40 ms per call: after a conflict the leader must go \
         back a whole term at once"
    );
    require(
        wait_until(2 * WAIT_MAX, has_caught_up),
        "the end of section 5.3",
        &[old, leader],
        what,
    );
    stage.end();
}
