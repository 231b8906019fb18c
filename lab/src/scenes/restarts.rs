//! Scenes in which a peer crashes just after others have begun to rely on it.

use super::stage::{SETTLE_TIME, Theatre, WAIT_MAX, wait_until};
use crate::harness::Setup;
use crate::net::Leg;
use crate::rt::sleep;

const THREE: usize = 3;

/// A peer restarts between its vote for one candidate and the request of another in the same term.
///
/// Finds a peer that does not persist its term and its vote before it replies.
pub fn restart_after_vote_2c(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2C, scene): a restart between two votes", THREE));
    // Hold back all replies, so that no candidate learns that it has won. A winner's heartbeat
    // could make the voter persist its state, which would hide the mistake.
    stage.hold_all(Leg::Reply, true);
    stage.partition(&[0, 1], &[2]);
    let is_voter = |&peer: &usize| stage.state(peer).voted_for.is_some_and(|vote| vote != peer);
    wait_until(WAIT_MAX, || (0..THREE).any(|peer| is_voter(&peer)));
    if let Some(voter) = (0..THREE).find(is_voter) {
        stage.start1(voter);
        stage.partition(&[voter, 2], &[]);
    }
    stage.hold_all(Leg::Reply, false);
    stage.release(Leg::Reply);
    sleep(SETTLE_TIME);
    stage.connect_all();
    stage.agree(1, THREE);
    stage.end();
}

/// A bare majority commits an entry, and one of its members restarts at once: first the follower,
/// then the leader.
///
/// Finds a peer that does not persist an entry before the entry counts towards a majority.
pub fn restart_after_commit_2c(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2C, scene): a restart just after a commit", THREE));
    for restarts_leader in [false, true] {
        let [leader, follower, away] = stage.leader_first_after_agreement();
        stage.disconnect(away);
        let index = stage.submit(leader, 1);
        wait_until(SETTLE_TIME, || stage.state(leader).commit_index >= index);

        let restarted = if restarts_leader { leader } else { follower };
        stage.start1(restarted);
        stage.connect_only(&[restarted, away]);
        stage.agree(1, THREE - 1);
        stage.connect_all();
    }
    stage.agree(1, THREE);
    stage.end();
}
