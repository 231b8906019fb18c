//! When a follower's applier takes entries.

use std::assert_matches;
use std::sync::Arc;

use oarlock_storage::Recovered;

use super::*;
use crate::configuration::Configuration;
use crate::message::{AppendEntriesArgs, RequestVoteReply, TimeoutNowArgs};
use crate::options::Options;
use crate::rules::{Persisted, WriteReport};
use crate::types::{EntryId, EntryKind, PeerId};

const LAST_OF_REST: Duration = Duration::from_micros(4_999);

fn follower() -> (Rules, Instant) {
    let now = crate::peer::Shared::now();
    let voters = Configuration::of_voters([0, 1, 2].map(PeerId));
    let options = Options { seed: 1, ..Options::default() };
    let rules = Rules::recovered(PeerId(0), voters, Recovered::default(), options, now);
    (rules.unwrap(), now)
}

fn entry(index: Index) -> Entry {
    Entry {
        id: EntryId::new(index, 1),
        tag: EntryKind::Command.tag(),
        data: Arc::<[u8]>::from([]).into(),
    }
}

/// Delivers entries in one message that also commits them. Returns whether the applier is woken.
fn come(rules: &mut Rules, count: Index, now: Instant) -> bool {
    let last = rules.log().last();
    let args = AppendEntriesArgs {
        term: 1,
        leader_id: PeerId(1),
        prev_log: last,
        leader_commit: last.index + count,
        entries: (last.index + 1..=last.index + count).map(entry).collect(),
    };
    drop(rules.handle_append_entries(args, now));
    rules.take_wake().committed
}

/// Asserts that the applier takes `count` entries after it has applied everything up to `applied`.
#[track_caller]
fn takes(rules: &mut Rules, applied: Index, count: usize, now: Instant) {
    let due = rules.apply_due(applied, now);
    let Due::Now(ApplyWork::Entries(entries)) = due else { panic!("nothing to take: {due:?}") };
    assert_eq!(entries.len(), count);
}

/// Asserts that the applier has no work after `applied`. Returns when it wakes up by itself, or
/// `None` if it must be woken.
#[track_caller]
fn sleeps(rules: &mut Rules, applied: Index, now: Instant) -> Option<Instant> {
    match rules.apply_due(applied, now) {
        Due::Now(work) => panic!("it has work: {work:?}"),
        Due::At(until) => Some(until),
        Due::WhenWoken => None,
    }
}

#[test]
fn a_followers_applier_pauses_to_batch_entries() {
    let (mut rules, now) = follower();
    assert!(come(&mut rules, 1, now));
    takes(&mut rules, 0, 1, now);
    assert_eq!(sleeps(&mut rules, 1, now), Some(now + PAUSE));
    let later = now + LAST_OF_REST;
    assert!(!come(&mut rules, 1, later) && !come(&mut rules, 3, later), "it is let be");

    // A wake-up for another reason does not end the pause.
    assert_eq!(sleeps(&mut rules, 1, later), Some(now + PAUSE));
    takes(&mut rules, 1, 4, now + PAUSE);

    // No entries come any more.
    let end = now + PAUSE * 2;
    assert_eq!(sleeps(&mut rules, 5, now + PAUSE), Some(end));
    assert_eq!(sleeps(&mut rules, 5, end), None);
    assert!(come(&mut rules, 1, end), "it sleeps for good, so it must be woken");
    takes(&mut rules, 5, 1, end);
}

#[test]
fn the_applier_of_a_watched_machine_is_woken_for_each_commit() {
    let (mut rules, now) = follower();
    come(&mut rules, 1, now);
    takes(&mut rules, 0, 1, now);
    rules.end_applier_pause();
    assert_eq!(sleeps(&mut rules, 1, now), None);
    assert!(come(&mut rules, 1, now));
    takes(&mut rules, 1, 1, now);
}

#[test]
fn a_pause_ends_when_many_entries_wait_or_at_an_election() {
    let (mut rules, now) = follower();
    come(&mut rules, 2, now);
    takes(&mut rules, 0, 2, now);
    assert_eq!(sleeps(&mut rules, 2, now), Some(now + PAUSE));
    assert!(!come(&mut rules, PAUSE_ENTRIES_MAX - 1, now) && come(&mut rules, 1, now));
    takes(&mut rules, 2, ENTRIES_MAX, now);
    assert_eq!(sleeps(&mut rules, 2 + PAUSE_ENTRIES_MAX, now), Some(now + PAUSE));
    assert!(!come(&mut rules, 1, now));
    let wish = TimeoutNowArgs { term: 1, leader_id: PeerId(1) };
    drop(rules.handle_timeout_now(&wish, now));
    let Due::Now(round) = rules.election_due(now) else { panic!("it does not campaign") };
    let args = round.value.args;
    rules.on_own_vote(&args, now);
    let reply = RequestVoteReply { term: args.term, vote_granted: true, candidate_retired: false };
    rules.on_vote_reply(PeerId(2), &args, &reply, now);
    assert!(rules.is_leader());
    takes(&mut rules, 2 + PAUSE_ENTRIES_MAX, 1, now);

    // A leader's applier has no deadline, so the first commit of the next leader must wake it.
    assert_eq!(sleeps(&mut rules, 3 + PAUSE_ENTRIES_MAX, now), None);
    rules.take_wake();
    let prev_log = rules.log().last();
    let id = EntryId::new(prev_log.index + 1, args.term + 1);
    let entries = vec![Entry { id, ..entry(id.index) }];
    let args = AppendEntriesArgs {
        term: id.term,
        leader_id: PeerId(1),
        prev_log,
        leader_commit: id.index,
        entries,
    };
    drop(rules.handle_append_entries(args, now));
    assert!(rules.take_wake().committed);
}

#[test]
fn a_read_index_ends_a_pause_and_commits_its_entry() {
    let (mut rules, now) = follower();
    come(&mut rules, 2, now);
    takes(&mut rules, 0, 2, now);
    assert_eq!(sleeps(&mut rules, 2, now), Some(now + PAUSE));
    assert!(!come(&mut rules, 1, now));

    // Two more come, which are not known to be committed.
    let args = AppendEntriesArgs {
        term: 1,
        leader_id: PeerId(1),
        prev_log: EntryId::new(3, 1),
        leader_commit: 3,
        entries: vec![entry(4), entry(5)],
    };
    drop(rules.handle_append_entries(args.clone(), now));
    rules.take_wake();
    rules.begin_read_at(EntryId::new(4, 2), now);
    assert_eq!(rules.commit_index(), 3, "the entry at 4 is another one");
    let read = rules.begin_read_at(EntryId::new(4, 1), now);
    assert_eq!(rules.commit_index(), 4, "the fifth may never be committed");
    assert!(rules.take_wake().committed, "the applier sleeps on");
    takes(&mut rules, 2, 2, now);
    let due = rules.apply_due(4, now);
    assert_matches!(due, Due::Now(ApplyWork::ServeReads { through }) if through == read);

    // A read index for an entry that has not arrived also ends the pause, though no message commits
    // that entry.
    rules.begin_read_at(EntryId::new(6, 1), now);
    assert_eq!(sleeps(&mut rules, 4, now), None);
    rules.take_wake();
    let prev_log = EntryId::new(5, 1);
    let args = AppendEntriesArgs { prev_log, leader_commit: 4, entries: vec![entry(6)], ..args };
    drop(rules.handle_append_entries(args, now));
    assert!(rules.take_wake().committed);
    takes(&mut rules, 4, 2, now);
}

#[test]
fn a_machine_that_keeps_its_state_gets_entries_once_they_are_on_disk() {
    let (mut rules, now) = follower();
    rules.apply_only_durable_entries();
    come(&mut rules, 2, now);
    assert_eq!(sleeps(&mut rules, 0, now), None);

    let through = rules.mutations.take().unwrap().through;
    come(&mut rules, 1, now);
    let written =
        WriteReport { persisted: Persisted::All, snapshot: None, has_room: true, log_bytes: 0 };
    drop(rules.on_written(through, written, now));
    assert!(rules.take_wake().committed);
    takes(&mut rules, 0, 2, now);
}
