//! How many commands a leader takes, and when they are written.

use std::assert_matches;
use std::time::Duration;

use oarlock_storage::Recovered;

use super::*;
use crate::configuration::Configuration;
use crate::options::Options;
use crate::rules::Due;
use crate::rules::elected::{elect, write};
use crate::types::PeerId;

/// A leader whose writes take a millisecond, and which took two commands in one step last time.
fn leader() -> (Rules, Instant) {
    let start = crate::peer::Shared::now();
    let configuration = Configuration::of_voters([PeerId(0)]);
    let options = Options { seed: 1, ..Options::default() };
    let recovered = Recovered::default();
    let mut rules = Rules::recovered(PeerId(0), configuration, recovered, options, start).unwrap();
    let mut now = elect(&mut rules, 1);
    write(&mut rules, now);
    for _ in 0..100 {
        rules.group_commit.writing_since = Some(now);
        rules.group_commit.write_ends(now + Duration::from_millis(1));
    }

    assert!(rules.start(&mut commands(2), now).is_some());
    now += Duration::from_millis(100);
    write(&mut rules, now);
    (rules, now + Duration::from_millis(100))
}

fn commands(count: usize) -> impl Iterator<Item = Payload> {
    (0..count).map(|_| [7; 10].into())
}

#[test]
fn commands_of_a_lone_caller_are_written_at_once() {
    for count in [1, 2, 50] {
        let (mut rules, now) = leader();
        let before = rules.log.last().index;
        let first = rules.start(&mut commands(count), now).expect("there is room");
        assert_eq!(first, EntryId::new(before + 1, rules.current_term));
        assert_eq!(rules.log.last().index, before + count as u64);
        let due = rules.writes_due(now);
        assert_matches!(due, Due::Now(_), "{count}: {due:?}");
    }
}

#[test]
fn committed_entries_count_against_the_limit_until_applied() {
    let (mut rules, now) = leader();
    rules.options.unapplied_bytes_max = 100;
    let applied = rules.log.last().index;
    drop(rules.apply_due(applied, now));
    let mut commands = commands(50);
    rules.start(&mut commands, now);
    assert!(rules.is_overloaded());
    write(&mut rules, now);
    assert_eq!(rules.commit_index, applied + 5);
    assert!(rules.is_overloaded(), "nothing is applied yet");
    drop(rules.apply_due(applied + 1, now));
    assert!(!rules.is_overloaded());

    // Entries that a snapshot covers count as applied, even before the applier reports them.
    let covered = rules.log.last();
    rules.log.compact(covered);
    rules.applied.on_compacted(&rules.log);
    drop(rules.apply_due(applied + 5, now));
    assert_eq!(rules.applied.pending_bytes(&rules.log), 0);
    rules.check_invariants();
}

#[test]
fn commands_beyond_the_limit_are_not_appended() {
    let (mut rules, now) = leader();
    drop(rules.apply_due(rules.log.last().index, now));
    rules.options.unapplied_bytes_max = 100;
    let mut commands = commands(50);
    assert!(rules.start(&mut commands, now).is_some());
    // Each entry also counts 13 bytes of fixed fields.
    assert_eq!(commands.count(), 45);
    assert_eq!(rules.start(&mut [].into_iter(), now), None);
}
