//! Reads at a leader, and the rounds that confirm it.

use std::assert_matches;

use super::*;
use crate::message::{AppendEntriesReply, AppendOutcome};
use crate::rules::elected::{answer, leader_of, send, write};
use crate::rules::{ApplyWork, Due};
use crate::types::PeerId;

const OTHER: PeerId = PeerId(1);

/// Stores the leader's first entry on its own disk and on `OTHER`, then commits and applies it.
fn commit(rules: &mut Rules, now: Instant) {
    write(rules, now);
    let sent = send(rules, OTHER, now).expect("there is something to send");
    answer(rules, OTHER, &sent, now);
    assert_matches!(rules.apply_due(0, now), Due::Now(_), "nothing is committed");
    rules.applied.index = rules.commit_index;
}

fn served(rules: &mut Rules, now: Instant) -> Option<ReadNumber> {
    match rules.apply_due(rules.applied.index, now) {
        Due::Now(ApplyWork::ServeReads { through }) => Some(through),
        Due::Now(other) => panic!("{other:?}"),
        Due::At(_) | Due::WhenWoken => None,
    }
}

#[test]
fn a_read_waits_for_a_round_that_began_after_it() {
    let (mut rules, now) = leader_of(3);
    commit(&mut rules, now);
    let first = rules.begin_read(now).expect("it leads");
    let sent = send(&mut rules, OTHER, now).expect("the round leaves");
    let late = rules.begin_read(now).expect("it leads");
    assert_eq!(served(&mut rules, now), None);
    answer(&mut rules, OTHER, &sent, now);
    assert_eq!(served(&mut rules, now), Some(first), "the round left before the other read began");
    let sent = send(&mut rules, OTHER, now).expect("the next round leaves");
    answer(&mut rules, OTHER, &sent, now);
    assert!(rules.take_wake().committed, "the applier sleeps on");
    assert_eq!(served(&mut rules, now), Some(late));
}

#[test]
fn a_new_leader_serves_no_read_before_it_has_committed_an_entry_of_its_term() {
    let (mut rules, now) = leader_of(3);
    let read = rules.begin_read(now).expect("it leads");
    let sent = send(&mut rules, OTHER, now).expect("the round leaves");
    answer(&mut rules, OTHER, &sent, now);
    assert_eq!((rules.read_index(), served(&mut rules, now)), (None, None));
    let later = now + rules.options.heartbeat_interval;
    commit(&mut rules, later);
    assert_eq!(served(&mut rules, now), Some(read));
}

const AWAITED: u8 = 7;

/// Returns a leader that has appended `command`, which the follower `OTHER` has not acknowledged. Also returns a time
/// at which that entry would count as overdue.
fn leader_with_old_entry(command: u8) -> (Rules, Instant) {
    let age = Duration::from_millis(20);
    let (mut rules, now) = leader_of(3);
    rules.track_overdue(|command| command == [AWAITED], age);
    commit(&mut rules, now);
    rules.start(&mut [vec![command].into()].into_iter(), now).expect("it leads");
    write(&mut rules, now);

    assert_eq!(rules.overdue_entries(now + age / 2), []);
    (rules, now + age)
}

fn confirm_without_entries(rules: &mut Rules, now: Instant) {
    let sent = send(rules, OTHER, now).expect("the round leaves");
    let outcome = AppendOutcome::Matched { index: rules.commit_index };
    let reply = AppendEntriesReply { term: 1, outcome, has_room: true };
    rules.on_append_reply(OTHER, 1, &sent, Some(&reply), now);
}

#[test]
fn an_entry_is_overdue_until_it_is_committed_and_holds_up_no_read() {
    let (mut rules, now) = leader_with_old_entry(AWAITED);
    let overdue = rules.overdue_entries(now);
    assert_eq!((overdue.len(), overdue[0].id), (1, rules.log.last()));
    let read = rules.begin_read(now).expect("it leads");
    confirm_without_entries(&mut rules, now);
    assert_eq!(served(&mut rules, now), Some(read));

    let later = now + rules.options.heartbeat_interval;
    let sent = send(&mut rules, OTHER, later).expect("a heartbeat leaves");
    answer(&mut rules, OTHER, &sent, later);
    assert_eq!(rules.overdue_entries(later), []);
}

#[test]
fn a_command_that_is_not_awaited_is_never_overdue() {
    let (rules, now) = leader_with_old_entry(AWAITED + 1);
    assert_eq!(rules.overdue_entries(now), []);
}

#[test]
fn no_entry_is_overdue_while_the_disks_are_full() {
    let (mut rules, now) = leader_with_old_entry(AWAITED);
    rules.progress_of(PeerId(2)).room = Some(false);
    assert_eq!(rules.overdue_entries(now).len(), 1);

    rules.progress_of(OTHER).room = Some(false);
    assert_eq!(rules.overdue_entries(now), []);
}

#[test]
fn a_lone_leader_confirms_reads_without_messages() {
    let (mut rules, now) = leader_of(1);
    write(&mut rules, now);
    rules.applied.index = rules.commit_index;
    let read = rules.begin_read(now).expect("it leads");
    assert_eq!(served(&mut rules, now), Some(read));
}

#[test]
fn pending_reads_fail_when_the_leader_steps_down() {
    let (mut rules, now) = leader_of(3);
    let read = rules.begin_read(now).expect("it leads");
    rules.follow(2, OTHER, now);
    let due = rules.apply_due(0, now);
    assert_matches!(due, Due::Now(ApplyWork::FailReads { through }) if through == read);
    assert_eq!((rules.begin_read(now), rules.read_index()), (None, None));
}

#[test]
fn a_short_read_needs_the_read_index_and_a_later_round_of_the_same_term() {
    let (mut rules, now) = leader_of(3);
    assert!(rules.begin_confirmation(9, now).is_none(), "nothing of this term is committed");
    commit(&mut rules, now);
    let applied = rules.commit_index;
    assert!(rules.begin_confirmation(applied - 1, now).is_none());

    let first = rules.begin_confirmation(applied, now).unwrap();
    let sent = send(&mut rules, OTHER, now).expect("the round leaves");
    let late = rules.begin_confirmation(applied, now).unwrap();
    assert_eq!(rules.is_confirmed(first), None);
    rules.take_wake();
    answer(&mut rules, OTHER, &sent, now);
    assert_eq!((rules.is_confirmed(first), rules.is_confirmed(late)), (Some(true), None));
    assert!(!rules.take_wake().committed, "the applier has nothing to do");

    rules.advance_to_term(rules.current_term + 1, now);
    assert_eq!(rules.is_confirmed(late), Some(false));
}
