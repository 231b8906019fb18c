//! When memory use and work trigger a snapshot, and the resulting back-pressure. The tests supply
//! the time.

use std::time::Duration;

use oarlock_storage::{Payload, Recovered, StagedSnapshot};

use super::*;
use crate::configuration::Configuration;
use crate::error::SubmitError;
use crate::message::{AppendEntriesArgs, AppendEntriesReply, AppendOutcome};
use crate::options::Options;
use crate::rules::elected::{answer, leader_of, send, write};
use crate::rules::state::snapshots::RETRY_AFTER_FAILURE;
use crate::rules::{ApplyWork, Outgoing, SentAppend, WORK_MAX};
use crate::types::{EntryId, EntryKind, PeerId};

const BOUNDS: Bounds = Bounds {
    unsaved_bytes_max: 120_000,
    unapplied_bytes_max: 10_000,
    log_bytes_max: 1 << 30,
    disk_bytes_max: u64::MAX,
    work_max: WORK_MAX,
    is_incremental: true,
};

fn command() -> Payload {
    vec![0; 1000].into()
}

/// The only voter, with five committed commands after its no-op.
fn alone() -> (Rules, Instant) {
    let (mut rules, now) = leader_of(1);
    rules.start(&mut (0..5).map(|_| command()), now).unwrap();
    let now = now + Duration::from_secs(1);
    write(&mut rules, now);
    (rules, now)
}

/// Reports that the state machine holds `state_bytes` after `work`.
fn report(rules: &mut Rules, state_bytes: u64, work: Duration, now: Instant) {
    rules.count_applied(Cost { log_bytes: 0, work }, state_bytes, BOUNDS, now);
}

fn takes_entries(rules: &mut Rules, now: Instant) -> bool {
    matches!(rules.apply_due(2, now), Due::Now(ApplyWork::Entries(_)))
}

fn begin(rules: &mut Rules, now: Instant) {
    let why = rules.costly_reason().expect("a snapshot is due");
    rules.begin_snapshot(2, why, now).expect("it begins");
}

#[test]
fn memory_or_work_starts_a_snapshot_however_short_the_log() {
    let (mut rules, now) = alone();
    report(&mut rules, 40_000, WORK_MAX, now);
    assert_eq!(rules.costly_reason(), None);
    report(&mut rules, 40_001, Duration::ZERO, now);
    assert!(rules.costly_reason().is_some());
    report(&mut rules, 0, Duration::from_millis(1), now);
    assert!(rules.costly_reason().is_some());

    begin(&mut rules, now);
    assert_eq!(rules.costly_reason(), None, "the snapshot covers the work");
    rules.snapshot_failed(now);
    assert!(rules.costly_reason().is_some(), "the next one must cover it");
}

#[test]
fn the_applier_gets_memory_in_proportion_to_the_snapshots_progress() {
    let (mut rules, now) = alone();
    report(&mut rules, 60_000, Duration::ZERO, now);
    begin(&mut rules, now);
    assert!(takes_entries(&mut rules, now) && !rules.allowance().spills);

    report(&mut rules, 90_000, Duration::ZERO, now);
    assert!(!takes_entries(&mut rules, now) && rules.allowance().spills);
    rules.take_wake();
    assert!(rules.on_snapshot_progress(500) > 1000, "the writer must hurry");
    assert!(rules.take_wake().committed && takes_entries(&mut rules, now));

    report(&mut rules, 120_000, Duration::ZERO, now);
    rules.on_snapshot_progress(5000);
    assert!(!takes_entries(&mut rules, now), "the bound holds until the snapshot is published");
}

#[test]
fn too_much_work_during_a_snapshot_throttles_the_applier_without_blocking_it() {
    let (mut rules, now) = alone();
    report(&mut rules, 0, WORK_MAX * 2, now);
    begin(&mut rules, now);
    report(&mut rules, 0, WORK_MAX / 30, now);
    assert!(takes_entries(&mut rules, now));
    report(&mut rules, 0, WORK_MAX * 10, now);
    assert!(!takes_entries(&mut rules, now));
    assert!(takes_entries(&mut rules, now + Duration::from_millis(50)));
}

#[test]
fn a_waiting_applier_retries_its_snapshot_and_the_leader_refuses_commands_meanwhile() {
    let (mut rules, mut now) = alone();
    report(&mut rules, 120_000, Duration::ZERO, now);
    for is_room_short in [false, true] {
        let due = rules.apply_due(2, now);
        let Due::Now(ApplyWork::Snapshot(2, why)) = due else { panic!("{due:?}") };
        assert_eq!(why.is_room_short(), is_room_short);
        rules.begin_snapshot(2, why, now).unwrap();
        rules.snapshot_failed(now);

        assert_eq!(rules.apply_due(2, now).deadline(), Some(now + RETRY_AFTER_FAILURE));
        now += RETRY_AFTER_FAILURE;
    }

    rules.start(&mut [command()].into_iter(), now).unwrap();
    write(&mut rules, now + Duration::from_secs(1));
    assert_eq!(rules.refusal(), Some(SubmitError::NoSpace));
}

#[test]
fn a_leader_takes_no_more_commands_than_its_memory_holds() {
    let (mut rules, now) = alone();
    report(&mut rules, 0, Duration::ZERO, now);
    let mut commands = (0..10).map(|_| command());
    rules.start(&mut commands, now).unwrap();
    assert_eq!(commands.count(), 6);
    assert!(rules.is_overloaded());
    rules.apply_due(6, now);
    assert!(!rules.is_overloaded());
}

/// Sends a follower ten further entries.
fn receive(rules: &mut Rules, leader_commit: Index, now: Instant) -> AppendOutcome {
    let prev_log = rules.log().last();
    let entry = |nth| {
        let id = EntryId::new(prev_log.index + nth, 1);
        Entry { id, tag: EntryKind::Command.tag(), data: command() }
    };
    let entries = (1..=10).map(entry).collect();
    let args =
        AppendEntriesArgs { term: 1, leader_id: PeerId(1), prev_log, leader_commit, entries };
    rules.handle_append_entries(args, now).value.outcome
}

#[test]
fn a_follower_refuses_entries_only_while_its_applier_can_catch_up() {
    let now = crate::peer::Shared::now();
    let voters = Configuration::of_voters([0, 1, 2].map(PeerId));
    let options = Options { seed: 1, ..Options::default() };
    let mut rules =
        Rules::recovered(PeerId(0), voters, Recovered::default(), options, now).unwrap();
    report(&mut rules, 0, Duration::ZERO, now);

    assert_eq!(receive(&mut rules, 0, now), AppendOutcome::Matched { index: 10 });
    assert_eq!(receive(&mut rules, 5, now), AppendOutcome::Matched { index: 20 });
    let refused = AppendOutcome::backlogged(EntryId::new(20, 1));
    assert_eq!(receive(&mut rules, 30, now), refused);
    assert_eq!((rules.log().last().index, rules.commit_index()), (20, 20));

    rules.apply_due(14, now);
    assert_eq!(receive(&mut rules, 30, now), refused, "half of the backlog must go");
    rules.apply_due(16, now);
    assert_eq!(receive(&mut rules, 30, now), AppendOutcome::Matched { index: 30 });
}

#[test]
fn a_leader_offers_refused_entries_again_after_a_pause() {
    let follower = PeerId(1);
    let (mut rules, now) = leader_of(2);
    write(&mut rules, now);
    let probe = send(&mut rules, follower, now).unwrap();
    answer(&mut rules, follower, &probe, now);
    rules.start(&mut [command()].into_iter(), now).unwrap();
    let now = now + Duration::from_millis(20);
    write(&mut rules, now);

    let sent = send(&mut rules, follower, now).unwrap();
    let outcome = AppendOutcome::backlogged(sent.prev);
    let reply = AppendEntriesReply { term: 1, outcome, has_room: true };
    rules.on_append_reply(follower, 1, &sent, Some(&reply), now);
    assert_eq!(send(&mut rules, follower, now), None);

    let again = send(&mut rules, follower, now + Duration::from_millis(10)).unwrap();
    assert_eq!((again.prev, again.last_index), (sent.prev, sent.last_index));
}

#[test]
fn entries_compacted_by_early_snapshots_are_retained_for_a_follower_while_they_fit() {
    let (present, away) = (PeerId(1), PeerId(2));
    for (snapshots, is_kept) in [(2, true), (3, false)] {
        let (mut rules, mut now) = leader_of(3);
        for _ in 0..snapshots {
            now += Duration::from_secs(1);
            for _ in 0..2 {
                rules.start(&mut (0..5).map(|_| command()), now).unwrap();
                now += Duration::from_millis(100);
                write(&mut rules, now);
                let sent = send(&mut rules, present, now).unwrap();
                let sent = SentAppend { last_index: rules.log().last().index, ..sent };
                answer(&mut rules, present, &sent, now);
                rules.apply_due(rules.commit_index(), now);
            }

            report(&mut rules, 0, WORK_MAX * 2, now);
            let why = rules.costly_reason().unwrap();
            let (meta, _) = rules.begin_snapshot(rules.commit_index(), why, now).unwrap();
            drop(rules.snapshot_written(StagedSnapshot { meta, handle: Box::new(()) }, why, false));
            assert_eq!(rules.log().base(), rules.log().last());
            rules.check_invariants();
        }

        let Due::Now(Outgoing::Append(args, ..)) = rules.replication_due(away, now) else {
            panic!("neither a probe nor a heartbeat");
        };
        let first = args.entries.first().map(|entry| entry.id.index);
        assert_eq!(first, is_kept.then_some(1), "after {snapshots} snapshots");
    }
}

#[test]
fn low_disk_space_starts_a_snapshot_and_blocks_the_applier_until_it_progresses() {
    let (mut rules, now) = alone();
    let bounds = Bounds { disk_bytes_max: 10_000, ..BOUNDS };
    let nothing = Cost { log_bytes: 0, work: Duration::ZERO };
    rules.count_applied(nothing, 10_000, bounds, now);
    assert_eq!(rules.costly_reason(), None);
    rules.count_applied(nothing, 10_001, bounds, now);
    assert!(takes_entries(&mut rules, now));
    begin(&mut rules, now);

    rules.count_applied(nothing, 19_000, bounds, now);
    assert!(!takes_entries(&mut rules, now));
    rules.on_snapshot_progress(1000);
    assert!(takes_entries(&mut rules, now));
}
