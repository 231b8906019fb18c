//! The rules for snapshots, one by one. The tests pass in the time, and use no threads.

use std::sync::Arc;

use oarlock_storage::{HardState, Recovered};

use super::*;
use crate::configuration::Configuration;
use crate::message::{AppendEntriesArgs, AppendOutcome};
use crate::options::Options;
use crate::rules::elected::{elect, write};
use crate::rules::state::snapshots::{OwnSnapshot, RETRY_AFTER_FAILURE};
use crate::rules::{ApplyWork, Progress};
use crate::types::{Entry, EntryId, EntryKind, PeerId};

const LOG_IS_LONG: SnapshotReason = SnapshotReason::LogIsLong { limit: 1 };

fn entry(index: Index, term: u64) -> Entry {
    let data = Arc::<[u8]>::from(&b"some bytes"[..]).into();
    Entry { id: EntryId::new(index, term), tag: EntryKind::Command.tag(), data }
}

/// S0 in a cluster of `voters` voters, with ten entries of term 1 in its log.
fn started(voters: u64) -> (Rules, Instant) {
    let now = crate::peer::Shared::now();
    let entries = (1..=10).map(|index| entry(index, 1)).collect();
    let configuration = Configuration::of_voters((0..voters).map(PeerId));
    let options = Options { seed: 1, ..Options::default() };
    let mut recovered = Recovered { entries, ..Recovered::default() };
    recovered.hard_state.current_term = 1;
    let rules = Rules::recovered(PeerId(0), configuration, recovered, options, now);
    (rules.unwrap(), now)
}

#[test]
fn a_failed_incremental_snapshot_is_retried_as_a_full_one() {
    let (mut rules, now) = started(3);
    rules.snapshots.current = Some(Snapshot::new(SnapshotMeta::default(), Arc::new(Vec::new())));
    let args = AppendEntriesArgs {
        term: 2,
        leader_id: PeerId(1),
        prev_log: EntryId::new(10, 1),
        leader_commit: 10,
        entries: Vec::new(),
    };
    drop(rules.handle_append_entries(args, now));
    for (attempt, goes_on) in (0..).zip([true, false, true]) {
        let now = now + RETRY_AFTER_FAILURE * attempt;
        let begun = rules.begin_snapshot(10, LOG_IS_LONG, now).expect("it is time");
        assert_eq!(begun.1.is_some(), goes_on, "attempt {attempt}");
        rules.snapshot_failed(now);
        assert!(rules.begin_snapshot(10, LOG_IS_LONG, now).is_none(), "not at once");
    }

    // The log does not begin at this snapshot, because a newer one is still being saved.
    let meta = SnapshotMeta { last_included: EntryId::new(5, 1), ..SnapshotMeta::default() };
    rules.snapshots.current = Some(Snapshot::new(meta, Arc::new(Vec::new())));
    rules.snapshots.own = OwnSnapshot::default();
    let begun = rules.begin_snapshot(10, LOG_IS_LONG, now).expect("it is due");
    assert!(begun.1.is_none());
}

#[test]
fn compaction_is_postponed_while_a_responsive_follower_needs_the_log() {
    let (mut rules, _) = started(3);
    let now = elect(&mut rules, 3);
    write(&mut rules, now);
    rules.set_commit_index(10, now);
    let bytes = rules.log.entries_bytes();
    let begins = |rules: &mut Rules, times, now| {
        let limit = bytes / times - 1;
        let begun = rules.begin_snapshot(10, SnapshotReason::LogIsLong { limit }, now).is_some();
        if begun {
            rules.snapshots.own = OwnSnapshot::default();
        }
        begun
    };
    let follower = |next| {
        let mut follower = Progress::new(next, now);
        follower.on_chunk_reply(next - 1, None, now);
        follower
    };
    let lead = |rules: &mut Rules, nexts: [Index; 2]| {
        let progress = [1, 2].map(PeerId).into_iter().zip(nexts.map(follower)).collect();
        rules.role = Role::Leader { progress };
    };
    lead(&mut rules, [11, 11]);
    assert!(begins(&mut rules, 1, now), "no follower needs it");
    lead(&mut rules, [11, 5]);
    assert!(!begins(&mut rules, 1, now) && !begins(&mut rules, 2, now));
    let again = rules.apply_due(10, now + rules.options.heartbeat_interval);
    let is_due =
        matches!(again, Due::Now(ApplyWork::Snapshot(10, SnapshotReason::LogIsLong { .. })));
    assert!(is_due, "it is tried again though nothing more is applied: {again:?}");
    assert!(begins(&mut rules, 4, now), "there is an end to it");
    let later = now + rules.election_timeout_max() * 2;
    assert!(begins(&mut rules, 1, later), "it is gone");
    rules.progress_of(PeerId(2)).room = Some(false);
    assert!(begins(&mut rules, 1, now), "it has no room for the entries");
}

/// S1 led term 1, was cut off, and has uncommitted entries 3 to 6 on its disk. S2 sends it a
/// snapshot up to `5@2`, which conflicts with that log. A heartbeat follows the last chunk while
/// S1's disk is still writing. S1 must not acknowledge entry 5, because its disk still has the old
/// one.
#[test]
fn a_heartbeat_after_a_snapshot_does_not_acknowledge_the_old_log() {
    let now = crate::peer::Shared::now();
    let recovered = Recovered {
        hard_state: HardState { current_term: 1, voted_for: Some(1) },
        snapshot: None,
        entries: (1..=6).map(|index| entry(index, 1)).collect(),
    };
    let everyone = Configuration::of_voters([1, 2, 3].map(PeerId));
    let options = Options { seed: 1, ..Options::default() };
    let mut rules = Rules::recovered(PeerId(1), everyone.clone(), recovered, options, now).unwrap();
    let piece = InstallSnapshotArgs {
        term: 2,
        leader_id: PeerId(2),
        last_included: EntryId::new(5, 2),
        configuration: everyone.encode().to_vec(),
        offset: 0,
        data: vec![7],
        done: true,
    };
    let installed = rules.handle_install_snapshot(piece, now);
    assert_eq!(installed.value.wants, None);
    let heartbeat = AppendEntriesArgs {
        term: 2,
        leader_id: PeerId(2),
        prev_log: EntryId::new(5, 2),
        leader_commit: 5,
        entries: Vec::new(),
    };
    let AfterDurable { value, until } = rules.handle_append_entries(heartbeat, now);
    assert_ne!(until, installed.until, "a heartbeat waits for no snapshot");
    assert_eq!(value.outcome, AppendOutcome::Matched { index: 0 }, "nothing was committed here");
}
