//! Votes, and leaders whose connection closes.

use std::assert_matches;

use oarlock_storage::Recovered;

use super::*;
use crate::configuration::Configuration;
use crate::options::Options;
use crate::types::{EntryId, Term};

/// S0 of three, at the moment its first election timeout comes.
fn pre_candidate() -> (Rules, Instant) {
    let now = crate::peer::Shared::now();
    let voters = Configuration::of_voters([0, 1, 2].map(PeerId));
    let options = Options { seed: 1, ..Options::lab() };
    let mut rules =
        Rules::recovered(PeerId(0), voters, Recovered::default(), options, now).unwrap();
    let now = rules.election_timer.deadline;
    assert_matches!(rules.election_due(now), Due::Now(_));
    (rules, now)
}

fn args(pre_vote: bool, term: Term) -> RequestVoteArgs {
    let candidate_id = PeerId(0);
    let last_log = EntryId::default();
    RequestVoteArgs { pre_vote, is_transfer: false, term, candidate_id, last_log }
}

#[test]
fn a_candidate_that_timed_out_counts_no_votes() {
    let (mut rules, now) = pre_candidate();
    let granted = |term| RequestVoteReply { term, vote_granted: true, candidate_retired: false };
    rules.on_own_vote(&args(true, 1), now);
    rules.on_vote_reply(PeerId(1), &args(true, 1), &granted(0), now);
    assert!(matches!(rules.role, Role::Candidate { .. }) && rules.current_term == 1);
    rules.on_own_vote(&args(false, 1), now);
    rules.election_timer.round_to_send = false;
    let now = rules.election_timer.deadline;
    assert_matches!(rules.election_due(now), Due::Now(_));
    for late in [args(false, 1), args(true, 1)] {
        rules.on_vote_reply(PeerId(2), &late, &granted(1), now);
        assert!(matches!(rules.role, Role::PreCandidate { .. }) && rules.current_term == 1);
    }
}

#[test]
fn a_peer_that_hears_a_leader_votes_only_in_a_leadership_transfer() {
    let (mut rules, now) = pre_candidate();
    rules.follow(1, PeerId(1), now);
    let from_another =
        |is_transfer| RequestVoteArgs { candidate_id: PeerId(2), is_transfer, ..args(false, 2) };
    assert!(!rules.handle_request_vote(&from_another(false), now).value.vote_granted);
    assert_eq!(rules.current_term, 1);
    assert!(rules.handle_request_vote(&from_another(true), now).value.vote_granted);
    assert_eq!(rules.current_term, 2);
}

fn follower_of_s1() -> (Rules, Instant) {
    let now = crate::peer::Shared::now();
    let voters = Configuration::of_voters([0, 1, 2].map(PeerId));
    let options = Options { seed: 1, ..Options::default() };
    let mut rules =
        Rules::recovered(PeerId(0), voters, Recovered::default(), options, now).unwrap();
    rules.follow(1, PeerId(1), now);
    (rules, now)
}

fn pre_vote_of_other() -> RequestVoteArgs {
    RequestVoteArgs {
        pre_vote: true,
        is_transfer: false,
        term: 2,
        candidate_id: PeerId(2),
        last_log: EntryId::default(),
    }
}

#[test]
fn a_follower_campaigns_a_heartbeat_or_two_after_its_leader_disconnects() {
    let (mut rules, now) = follower_of_s1();
    let interval = rules.options.heartbeat_interval;
    rules.on_hang_up(PeerId(1), now);
    assert!(rules.take_wake().election, "the election thread sleeps longer");
    assert!(!matches!(rules.election_due(now + interval * 7 / 8), Due::Now(_)));
    let granted = rules.handle_request_vote(&pre_vote_of_other(), now).value.vote_granted;
    assert!(granted, "another may campaign");
    assert_matches!(rules.election_due(now + interval * 2), Due::Now(_));
}

#[test]
fn a_leader_that_reconnects_in_time_causes_no_election() {
    let (mut rules, now) = follower_of_s1();
    rules.on_hang_up(PeerId(1), now);
    let back = now + rules.options.heartbeat_interval;
    rules.follow(1, PeerId(1), back);
    assert!(!matches!(rules.election_due(now + rules.options.heartbeat_interval * 2), Due::Now(_)));
    assert!(!rules.handle_request_vote(&pre_vote_of_other(), back).value.vote_granted);
}

#[test]
fn a_disconnect_of_a_non_leader_does_not_shorten_the_election_timeout() {
    let (mut rules, now) = follower_of_s1();
    let deadline = rules.election_timer.deadline;
    rules.on_hang_up(PeerId(2), now);
    assert_eq!(rules.election_timer.deadline, deadline);
    assert!(!rules.handle_request_vote(&pre_vote_of_other(), now).value.vote_granted);
}

#[test]
fn a_large_message_from_the_leader_postpones_the_election_for_a_limited_time() {
    let (mut rules, began) = follower_of_s1();
    let limit = rules.election_timeout_max() * TRANSFER_TIMEOUTS_MAX;
    let mut now = began;
    while !matches!(rules.election_due(now), Due::Now(_)) {
        now += rules.options.heartbeat_interval;
        assert!(now < began + 2 * limit, "the election is postponed for ever");
        rules.on_transfer_from(PeerId(1), Duration::ZERO, now);
    }
    assert!(now >= began + limit);
}

#[test]
fn the_transfers_of_other_groups_stop_postponing_the_election_once_a_heartbeat_is_missing() {
    let (mut rules, began) = follower_of_s1();
    let limit = (rules.election_timeout_max() + SILENT_AFTER) * 2;
    let mut now = began;
    while !matches!(rules.election_due(now), Due::Now(_)) {
        now += rules.options.heartbeat_interval;
        assert!(now < began + limit, "the leader has sent nothing between the other messages");
        rules.on_transfer_from(PeerId(1), Duration::from_secs((now - began).as_secs()), now);
    }
    assert!(!rules.is_receiving_from_leader(now));
}

#[test]
fn a_follower_is_receiving_from_its_leader_only_while_bytes_arrive() {
    let (mut rules, began) = follower_of_s1();
    assert!(!rules.is_receiving_from_leader(began));

    let now = began + rules.election_timeout_max() * 4;
    rules.on_transfer_from(PeerId(1), Duration::ZERO, now);
    assert!(rules.is_receiving_from_leader(now) && !rules.has_live_leader(now));
    assert!(!rules.is_receiving_from_leader(now + rules.election_timeout_max()));
}

#[test]
fn a_large_message_from_a_non_leader_does_not_postpone_the_election() {
    let (mut rules, now) = follower_of_s1();
    let deadline = rules.election_timer.deadline;
    rules.on_transfer_from(PeerId(2), Duration::ZERO, now + rules.options.heartbeat_interval);
    assert_eq!(rules.election_timer.deadline, deadline);
}
