//! Membership changes, step by step.

use std::assert_matches;

use oarlock_storage::Recovered;

use super::*;
use crate::message::{AppendEntriesArgs, RequestVoteArgs, RequestVoteReply};
use crate::options::Options;
use crate::rules::elected::write;
use crate::rules::{Due, Outgoing, SentAppend};
use crate::types::{Entry, Term};

/// S1 of four, as it starts.
fn follower() -> (Rules, Instant) {
    let now = crate::peer::Shared::now();
    let voters = Configuration::of_voters([1, 2, 3, 4].map(PeerId));
    let options = Options { seed: 1, ..Options::default() };
    (Rules::recovered(PeerId(1), voters, Recovered::default(), options, now).unwrap(), now)
}

/// S1 of four, just elected in term 1.
fn leader() -> (Rules, Instant) {
    let (mut rules, _) = follower();
    let now = rules.election_timer.deadline;
    for pre_vote in [true, false] {
        let Due::Now(round) = rules.election_due(now) else { panic!("no round of votes") };
        let args = round.value.args;
        assert_eq!(args.pre_vote, pre_vote);
        let reply = RequestVoteReply {
            term: args.term - u64::from(pre_vote),
            vote_granted: true,
            candidate_retired: false,
        };
        rules.on_own_vote(&args, now);
        rules.on_vote_reply(PeerId(2), &args, &reply, now);
        rules.on_vote_reply(PeerId(3), &args, &reply, now);
    }
    assert!(rules.is_leader());
    (rules, now)
}

/// Makes `peer` acknowledge the leader's whole log.
fn acknowledge(rules: &mut Rules, peer: u64, now: Instant) {
    let peer = PeerId(peer);
    let sent: SentAppend = match rules.replication_due(peer, now) {
        Due::Now(Outgoing::Append(_, sent, _)) => sent,
        other => panic!("nothing to send to S{peer}: {other:?}"),
    };
    let term = rules.current_term();
    let outcome = crate::message::AppendOutcome::Matched { index: rules.log().last().index };
    let reply = crate::message::AppendEntriesReply { term, outcome, has_room: true };
    rules.on_append_reply(peer, term, &sent, Some(&reply), now);
}

fn set(ids: &[u64]) -> BTreeSet<PeerId> {
    ids.iter().copied().map(PeerId).collect()
}

fn configuration_at(index: Index, term: Term, configuration: &Configuration) -> Entry {
    let data = configuration.encode().into();
    Entry { id: EntryId::new(index, term), tag: EntryKind::Configuration.tag(), data }
}

/// A leader must commit an entry of its own term before it begins a membership change. This fixes
/// the flaw in single-server changes that was published in 2015. If two leaders each begin a change
/// that the other has not seen, their majorities need not overlap.
#[test]
fn a_leader_begins_no_change_before_it_has_committed_something_of_its_term() {
    let (mut rules, now) = leader();
    let without_4 = Change::default().removing(PeerId(4));
    let state = rules.advance_membership_change(&without_4, now).unwrap();
    assert_matches!(state, ChangeState::Committing(_), "{state}");
    assert!(!rules.configuration().is_joint(), "begun with nothing committed");
    write(&mut rules, now);
    acknowledge(&mut rules, 2, now);
    acknowledge(&mut rules, 3, now);
    assert!(rules.has_committed_in_term());
    rules.advance_membership_change(&without_4, now).unwrap();
    assert_eq!(rules.configuration().to_string(), "{1,2,3}&{1,2,3,4}");
    let error =
        rules.advance_membership_change(&Change::default().removing(PeerId(3)), now).unwrap_err();
    assert_matches!(error, ChangeError::InProgress { .. }, "{error}");
}

/// Node 4 has been down for days. If nodes 2 and 3 were removed, only nodes 1 and 4 would be left
/// to commit the change.
#[test]
fn a_new_leader_counts_only_voters_that_have_replied() {
    let (mut rules, mut now) = leader();
    write(&mut rules, now);
    acknowledge(&mut rules, 2, now);
    acknowledge(&mut rules, 3, now);
    let change = Change::default().removing(PeerId(3)).removing(PeerId(2));
    let wait_limit = rules.election_timeout_max();
    for _ in 0..3 {
        let state = rules.advance_membership_change(&change, now).unwrap();
        assert_matches!(state, ChangeState::Committing(_), "{state}");
        assert!(!rules.configuration().is_joint(), "it may be there, and may not");
        now += wait_limit / 3;
    }

    now += wait_limit / 3;
    let error = rules.advance_membership_change(&change, now).unwrap_err();
    assert_eq!(error, ChangeError::Unreachable { voters: 2, reachable: 1 });
    acknowledge(&mut rules, 4, now);
    rules.advance_membership_change(&change, now).unwrap();
    assert_eq!(rules.configuration().to_string(), "{1,4}&{1,2,3,4}");
}

#[test]
fn a_learner_that_restarts_empty_is_sent_the_log_again() {
    let (mut rules, now) = leader();
    write(&mut rules, now);
    acknowledge(&mut rules, 2, now);
    acknowledge(&mut rules, 3, now);
    rules.advance_membership_change(&Change::default().adding(PeerId(5), "there"), now).unwrap();
    write(&mut rules, now);
    acknowledge(&mut rules, 5, now);
    let now = now + rules.options.heartbeat_interval;
    let Due::Now(Outgoing::Append(_, sent, _)) = rules.replication_due(PeerId(5), now) else {
        panic!("it gets a heartbeat")
    };

    assert_eq!(sent.prev.index, rules.log().last().index);
    let term = rules.current_term();
    let outcome = crate::message::AppendOutcome::Conflict { term: None, first_index: 1 };
    let reply = crate::message::AppendEntriesReply { term, outcome, has_room: true };
    rules.on_append_reply(PeerId(5), term, &sent, Some(&reply), now);
    let Due::Now(Outgoing::Append(_, sent, _)) = rules.replication_due(PeerId(5), now) else {
        panic!("it gets what it lacks")
    };
    assert_eq!(sent.prev.index, 0);
}

#[test]
fn the_new_configuration_follows_once_a_majority_of_both_has_the_joint_one() {
    let (mut rules, now) = leader();
    write(&mut rules, now);
    acknowledge(&mut rules, 2, now);
    acknowledge(&mut rules, 3, now);
    rules.change_voters(set(&[1, 2]), &BTreeSet::new(), now);
    let now = now + rules.options.heartbeat_interval;
    write(&mut rules, now);
    acknowledge(&mut rules, 2, now);
    assert!(rules.configuration().is_joint(), "two of four are no majority of the old ones");
    acknowledge(&mut rules, 4, now);
    assert_eq!(rules.configuration().to_string(), "{1,2}");
    assert!(!rules.is_removal_committed(PeerId(4)), "it is not committed yet");
    let members: Vec<_> = rules.other_members().into_keys().collect();
    assert_eq!(members, [PeerId(2)], "members that left are not spoken to");
}

#[test]
fn a_removed_voter_may_campaign_until_its_removal_is_committed() {
    let (mut rules, now) = follower();
    let settled = Configuration::of_voters([1, 2, 3, 4].map(PeerId))
        .joint(set(&[2, 3, 4]), &BTreeSet::new())
        .settled();
    let args = |leader_commit, prev_log, entries: Vec<Entry>| AppendEntriesArgs {
        term: 1,
        leader_id: PeerId(2),
        prev_log,
        leader_commit,
        entries,
    };
    drop(rules.handle_append_entries(
        args(0, EntryId::default(), vec![configuration_at(1, 1, &settled)]),
        now,
    ));
    let later = rules.election_timer.deadline;
    assert!(!rules.configuration().is_voter(PeerId(1)));
    assert_matches!(rules.election_due(later), Due::Now(_), "it campaigns");
    assert!(!rules.is_removed());
    drop(rules.handle_append_entries(args(1, EntryId::new(1, 1), Vec::new()), later));
    let later = rules.election_timer.deadline;
    assert!(rules.is_removed() && matches!(rules.election_due(later), Due::WhenWoken));
}

#[test]
fn a_candidate_that_was_removed_is_told_once_that_is_committed() {
    let (mut rules, now) = follower();
    let settled = Configuration::of_voters([1, 2, 3, 4].map(PeerId))
        .joint(set(&[1, 2, 3]), &BTreeSet::new())
        .settled();
    let args = RequestVoteArgs {
        pre_vote: true,
        is_transfer: false,
        term: 2,
        candidate_id: PeerId(4),
        last_log: EntryId::default(),
    };
    for (leader_commit, notified) in [(0, false), (1, true)] {
        let entries = vec![configuration_at(1, 1, &settled)];
        let prev_log = EntryId::default();
        let append =
            AppendEntriesArgs { term: 1, leader_id: PeerId(2), prev_log, leader_commit, entries };
        drop(rules.handle_append_entries(append, now));
        let reply = rules.handle_request_vote(&args, now).value;
        assert_eq!((reply.vote_granted, reply.candidate_retired), (false, notified));
    }

    let (mut removed, now) = follower();
    let reply = RequestVoteReply { term: 1, vote_granted: false, candidate_retired: true };
    removed.on_vote_reply(PeerId(2), &args, &reply, now);
    assert!(removed.is_removed());
}

#[test]
fn an_isolated_learner_asks_whether_it_was_removed_and_never_leads() {
    let (mut rules, now) = follower();
    let voters = Configuration::of_voters([2, 3, 4].map(PeerId));
    let learning = voters.with_learner(PeerId(1), String::new());
    let append = AppendEntriesArgs {
        term: 1,
        leader_id: PeerId(2),
        prev_log: EntryId::default(),
        leader_commit: 1,
        entries: vec![configuration_at(1, 1, &learning)],
    };
    drop(rules.handle_append_entries(append, now));
    assert_matches!(rules.election_due(now), Due::At(_), "it hears a leader");
    let later = rules.election_timer.deadline;
    let Due::Now(round) = rules.election_due(later) else { panic!("it asks no voter") };
    let args = round.value.args;
    assert!(args.pre_vote && round.value.voters == [2, 3, 4].map(PeerId));
    let vote = RequestVoteReply { term: 1, vote_granted: true, candidate_retired: false };
    for voter in [2, 3, 4] {
        rules.on_vote_reply(PeerId(voter), &args, &vote, later);
    }

    assert!(matches!(rules.role, Role::Follower { .. }) && rules.current_term() == 1);
    assert_matches!(rules.election_due(later), Due::At(at) if at > later, "not at once again");
    let notified = RequestVoteReply { vote_granted: false, candidate_retired: true, ..vote };
    rules.on_vote_reply(PeerId(2), &args, &notified, later);
    assert!(rules.is_removed());
}

#[test]
fn a_joining_peer_knows_no_members_and_waits() {
    let now = crate::peer::Shared::now();
    let options = Options { seed: 1, ..Options::default() };
    let empty = Configuration::default();
    let rules = Rules::recovered(PeerId(9), empty, Recovered::default(), options, now);
    let mut rules = rules.unwrap();
    let later = rules.election_timer.deadline + rules.election_timeout_max() * 10;
    assert_matches!(rules.election_due(later), Due::WhenWoken);
    assert!(!rules.is_removed());
}

#[test]
fn a_change_that_waits_for_a_voter_is_woken_by_its_first_answer() {
    let (mut rules, now) = leader();
    write(&mut rules, now);
    acknowledge(&mut rules, 2, now);
    acknowledge(&mut rules, 3, now);
    let change = Change::default().removing(PeerId(2)).removing(PeerId(3));
    rules.advance_membership_change(&change, now).unwrap();
    assert!(!rules.configuration().is_joint(), "S4 has not answered");
    rules.take_wake();
    acknowledge(&mut rules, 4, now);
    assert!(rules.take_wake().members);
    rules.advance_membership_change(&change, now).unwrap();
    assert!(rules.configuration().is_joint());
}
