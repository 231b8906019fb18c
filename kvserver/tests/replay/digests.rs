//! Replays the generated logs that every feature level shares, and compares them with `digests.txt`.

use oarlock_kvserver::{KvMachine, Level};

use crate::generator::Generator;
use crate::groups::one_of_several;
use crate::level_three::{events, families, mixed};
use crate::{at_level, replay};

/// Checks `digest_at` for each level that has a digest in the row `log`.
fn check(log: &str, digest_at: impl Fn(Level) -> u32) {
    let mut rows = include_str!("digests.txt").lines().filter_map(|line| line.split_once('|'));
    let (_, digests) = rows.find(|(name, _)| name.trim() == log).expect("the log has a row");
    for (level, released) in (1..).map(Level::new).zip(digests.split_whitespace()) {
        if released != "-" {
            assert_eq!(format!("{:08x}", digest_at(level)), released, "{log} at level {level}");
        }
    }
}

/// Replays a log of string commands. `logs` has the seed and the length for each level, and its last element also
/// applies to all later levels.
fn check_strings(
    log: &str,
    machine: fn() -> KvMachine,
    next_entry: fn(&mut Generator) -> Vec<oarlock_kvserver::Op>,
    logs: &[(u64, u64)],
) {
    check(log, |level| {
        let (seed, entries) = logs[(level.number() as usize).min(logs.len()) - 1];
        println!("seed {seed}");
        let machine = if level == Level::ONE { machine() } else { at_level(level, machine()) };
        replay(machine, seed, entries, next_entry)
    });
}

#[test]
fn strings_in_one_group_replay_as_released() {
    let logs = [(1, 30_000), (4, 15_000), (9, 4000), (16, 4000), (18, 4000)];
    check_strings("strings in one group", KvMachine::default, Generator::entry, &logs);
}

#[test]
fn strings_in_one_of_several_groups_replay_as_released() {
    let logs = [(2, 10_000), (5, 5000), (10, 2000), (17, 2000), (19, 2000)];
    check_strings("strings in one of several groups", one_of_several, Generator::entry, &logs);
}

#[test]
fn answers_at_their_limit_replay_as_released() {
    let logs = [(3, 150), (6, 12), (11, 6)];
    check_strings("answers at their limit", KvMachine::default, Generator::entry_at_limit, &logs);
}

#[test]
fn all_kinds_of_entries_in_one_group_replay_as_released() {
    check("all kinds of entries in one group", mixed::digest_in_one_group);
}

#[test]
fn all_kinds_of_entries_in_one_of_several_groups_replay_as_released() {
    check("all kinds of entries in one of several groups", mixed::digest_in_one_of_several_groups);
}

#[test]
fn messages_and_wake_ups_replay_as_released() {
    check("messages and wake-ups", events::replay);
}

#[test]
fn each_family_of_commands_replays_as_released() {
    for family in families::FAMILIES {
        check(family.name, |level| families::replay_at(level, &family));
    }
}
