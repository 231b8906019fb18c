//! Helpers for unit tests of the rules: elect a leader, write its log, and play its followers.

use std::time::Instant;

use oarlock_storage::Recovered;

use super::{Due, Outgoing, Persisted, Rules, SentAppend, WriteReport};
use crate::configuration::Configuration;
use crate::message::{AppendEntriesReply, AppendOutcome, RequestVoteReply};
use crate::options::Options;
use crate::types::PeerId;

/// Has the freshly started peer 0 elected by all `voters`. Returns the time of the election.
pub(super) fn elect(rules: &mut Rules, voters: u64) -> Instant {
    let now = rules.election_timer.deadline;
    for _pre_vote_and_vote in 0..2 {
        let Due::Now(round) = rules.election_due(now) else { panic!("no round of votes") };
        let args = round.value.args;
        let term = args.term - u64::from(args.pre_vote);
        let reply = RequestVoteReply { term, vote_granted: true, candidate_retired: false };
        rules.on_own_vote(&args, now);
        (1..voters).for_each(|other| rules.on_vote_reply(PeerId(other), &args, &reply, now));
    }
    assert!(rules.is_leader());
    now
}

/// Reports all queued mutations as written.
pub(super) fn write(rules: &mut Rules, now: Instant) {
    while let Due::Now(work) = rules.writes_due(now) {
        let written =
            WriteReport { persisted: Persisted::All, snapshot: None, has_room: true, log_bytes: 0 };
        drop(rules.on_written(work.through, written, now));
    }
}

/// The leader of term 1 in a cluster of `voters` peers, with nothing committed yet.
pub(super) fn leader_of(voters: u64) -> (Rules, Instant) {
    let start = crate::peer::Shared::now();
    let configuration = Configuration::of_voters((0..voters).map(PeerId));
    let options = Options { seed: 1, ..Options::default() };
    let mut rules =
        Rules::recovered(PeerId(0), configuration, Recovered::default(), options, start).unwrap();
    let now = elect(&mut rules, voters);
    (rules, now)
}

/// Takes the `AppendEntries` that is due for `peer`, if there is one.
pub(super) fn send(rules: &mut Rules, peer: PeerId, now: Instant) -> Option<SentAppend> {
    match rules.replication_due(peer, now) {
        Due::Now(Outgoing::Append(_, sent, _)) => Some(sent),
        Due::Now(other) => panic!("{other:?}"),
        Due::At(_) | Due::WhenWoken => None,
    }
}

/// Replies for `peer` that it holds the leader's whole log.
pub(super) fn answer(rules: &mut Rules, peer: PeerId, sent: &SentAppend, now: Instant) {
    let outcome = AppendOutcome::Matched { index: rules.log().last().index };
    let reply = AppendEntriesReply { term: 1, outcome, has_room: true };
    rules.on_append_reply(peer, 1, sent, Some(&reply), now);
}
