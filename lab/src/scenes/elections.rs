//! Scenes of elections and their timers.

use std::time::Duration;

use super::stage::{SETTLE_TIME, Stage, Theatre, WAIT_MAX, require, wait_until};
use crate::harness::Setup;
use crate::net::Leg;
use crate::record::Role;
use crate::rt::sleep;

const THREE: usize = 3;
const FOLLOWERS: &str = "Figure 2, rules for followers";

/// The peers that campaign at this moment.
fn candidates(stage: &Stage) -> Vec<usize> {
    (0..stage.n).filter(|&peer| stage.state(peer).role == Role::Candidate).collect()
}

/// Two peers campaign in the same term. Their vote requests are held back until both are
/// candidates.
///
/// Finds a peer that votes twice, and a loser that forgets its vote when it steps down.
pub fn two_candidates_2a(theatre: Theatre) {
    const ROUNDS: usize = 3;
    let stage = theatre.open(Setup::new("(2A, scene): two candidates in one term", THREE));
    for _ in 0..ROUNDS {
        stage.hold_all(Leg::Request, true);
        wait_until(WAIT_MAX, || {
            let terms: Vec<_> =
                candidates(&stage).iter().map(|&peer| stage.state(peer).term).collect();
            terms.iter().enumerate().any(|(i, term)| terms[..i].contains(term))
        });
        stage.hold_all(Leg::Request, false);
        stage.release(Leg::Request);
        stage.leader_first::<THREE>();
    }
    stage.end();
}

/// All peers start at the same moment, and the network is slow enough that their vote requests
/// cross in transit.
///
/// Finds election time-outs that are not random.
pub fn split_votes_2a(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2A, scene): peers that start together", THREE));
    stage.set_latency(Duration::from_millis(20));
    let leads = |peer| stage.get_state(peer).is_some_and(|(_, leads)| leads);
    let has_leader = wait_until(2 * WAIT_MAX, || (0..THREE).any(leads));
    let term = stage.state(0).term;
    let what = if term > 1 {
        format!(
            "no leader after {term} terms: if the votes split each time, draw each time-out at random"
        )
    } else {
        "no leader, and no elections: a follower that hears no leader must campaign".to_owned()
    };
    require(has_leader, "section 5.2", &[], what);
    stage.end();
}

/// The votes of one election are delayed until the candidate has begun its next election.
///
/// Finds a candidate that counts a reply to a request of an earlier term.
pub fn late_vote_2a(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2A, scene): a vote of an earlier term", THREE));
    stage.hold_all(Leg::Reply, true);
    let voted_for_other = |peer| stage.state(peer).voted_for.filter(|&candidate| candidate != peer);
    if wait_until(WAIT_MAX, || (0..THREE).any(|peer| voted_for_other(peer).is_some())) {
        let candidate = (0..THREE).find_map(voted_for_other).expect("it was just found");
        let term = stage.state(candidate).term;
        stage.hold_all(Leg::Request, true);
        wait_until(WAIT_MAX, || stage.state(candidate).term > term);
    }
    for leg in [Leg::Reply, Leg::Request] {
        stage.hold_all(leg, false);
        stage.release(leg);
    }
    stage.leader_first::<THREE>();
    stage.end();
}

/// A deposed leader can call the others, but they cannot call it.
///
/// Finds a leader that ignores the term in a reply.
pub fn deposed_leader_2a(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2A, scene): a newer term in a reply", THREE));
    let [old, ..] = stage.leader_first::<THREE>();
    stage.disconnect(old);
    let [new, ..] = stage.leader_first::<THREE>();
    let term = stage.state(new).term;

    stage.relink(|from, _| (from == old).then_some(true));
    // Accept a higher term too. No heartbeat reaches the old leader, so it may step down and win a
    // later election between two polls.
    let steps_down = wait_until(WAIT_MAX, || {
        let seen = stage.state(old);
        seen.role != Role::Leader || seen.term > term
    });
    let what =
        format!("S{old} goes on leading, though the replies to its calls have the term {term}");
    require(steps_down, "section 5.1", &[old, new], what);
    stage.end();
}

/// A follower gets nothing but heartbeats of a leader of an earlier term.
///
/// Finds a follower that resets its election timer for them.
pub fn timer_after_stale_append_2a(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2A, scene): heartbeats of an earlier term", THREE));
    let [old, first, second] = stage.leader_first();
    stage.disconnect(old);
    let [new, ..] = stage.leader_first::<THREE>();
    let follower = if new == first { second } else { first };
    sleep(SETTLE_TIME);

    // Run the check only if the old leader is still in its old term. If it has stepped down by
    // itself and campaigned, its last request is not a heartbeat.
    if let Some((_, heartbeat)) = stage.last_request(old, follower)
        && stage.state(old).term < stage.state(follower).term
    {
        let what = format!(
            "S{follower} does not campaign while it gets only heartbeats of an earlier term: only \
             the current leader's may reset the election timer"
        );
        require(
            stage.campaigns_in_spite_of(follower, &heartbeat),
            FOLLOWERS,
            &[follower, old],
            what,
        );
    }
    stage.end();
}

/// A follower gets nothing but requests for a vote that it must refuse.
///
/// Finds a follower that resets its election timer on those requests. That follower is the only
/// peer that could win, and would never campaign.
pub fn timer_after_refused_vote_2b(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2B, scene): requests for a vote that is refused", THREE));
    let [_, behind, _] = stage.leader_first_after_agreement();
    stage.disconnect(behind);
    stage.agree(1, THREE - 1);
    let [leader, ..] = stage.leader_first::<THREE>();
    let follower = (0..THREE).find(|peer| ![leader, behind].contains(peer)).expect("a third peer");

    if wait_until(WAIT_MAX, || candidates(&stage).contains(&behind))
        && let Some((_, request)) = stage.last_request(behind, follower)
    {
        let what = format!(
            "S{follower} does not campaign while it refuses the requests of S{behind}: only a vote \
             that is granted may reset the election timer"
        );
        require(
            stage.campaigns_in_spite_of(follower, &request),
            FOLLOWERS,
            &[follower, behind],
            what,
        );
    }
    stage.end();
}
