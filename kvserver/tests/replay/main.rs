//! Replay tests. Replaying a log must reproduce the results that its clients originally got. So these tests generate
//! logs from fixed seeds, and require the same results and states as in the release that froze the log's feature level.
//!
//! Level 1 was frozen by commit 4eba479, level 2 by bbccc67a, level 3 by 70417d92, level 4 by version 0.4.0, and level 5
//! by version 0.5.0.
//!
//! The logs contain every data command, directly and in scripts, with valid and invalid arguments. The logs in this
//! file cover strings and keys, and the `level_…` modules cover the rest. Each test records a transcript of the
//! results, and compares its digest with the digest that the release produces. To see where two builds differ, run the
//! test in both with `-- --nocapture` and `OARLOCK_TRANSCRIPT=1`.
#![cfg(feature = "scripts")]

mod command_lists;
mod generator;
mod groups;
mod independence;
mod level_five;
mod level_four;
mod level_three;
mod level_two;
mod numbers;
mod reserve;
mod stray;
mod transcript;
mod twin;
mod workload;

use std::time::Duration;

use oarlock_kvserver::{Answer, KvMachine, Level, NodeClock, Now, Op, Request};
use oarlock_sync::random::SplitMix64;

use generator::Generator;
use groups::{one_of_several, routing_of};
use transcript::Transcript;

/// For a longer result, the transcript records only the length.
const SHOWN_BYTES_MAX: usize = 1000;

/// The transcript has a checksum of the state after every so many entries.
const STATE_INTERVAL: u64 = 50;

/// Applies `entries` entries, and returns the digest of the transcript.
fn replay(
    mut machine: KvMachine,
    seed: u64,
    entries: u64,
    next_entry: fn(&mut Generator) -> Vec<Op>,
) -> u32 {
    let mut generator = Generator(SplitMix64::new(seed));
    let mut transcript = Transcript::default();
    for nth in 1..=entries {
        let monotonic = Duration::from_millis(37 * nth);
        let now = Now { monotonic, wall: Duration::from_secs(2_000_000_000) + monotonic };
        machine.apply_at(2 * nth, Request::tick(NodeClock::default().stamp(1, now))).unwrap();

        let ops = next_entry(&mut generator);
        let answers = machine.execute_at(2 * nth + 1, &ops);
        for (op, answer) in ops.iter().zip(answers.iter()) {
            let routing = routing_of(op, machine.level());
            transcript.note(&format!("{op:?} {routing} => {}", show(answer)));
        }
        if nth % STATE_INTERVAL == 0 {
            transcript.note_state(&machine.to_bytes());
        }
    }
    transcript.digest()
}

fn show(answer: &Answer) -> String {
    match answer {
        Answer::Bytes(bytes) | Answer::Reply(bytes) if bytes.len() > SHOWN_BYTES_MAX => {
            format!("{} bytes", bytes.len())
        }
        short => format!("{short:?}"),
    }
}

fn at_level(level: Level, mut machine: KvMachine) -> KvMachine {
    machine.apply_at(1, Request::raise_level(level)).unwrap();
    machine
}

#[test]
fn entries_of_one_group_replay_as_released() {
    assert_eq!(replay(KvMachine::default(), 1, 30_000, Generator::entry), 0x8ba5_0bf5, "seed 1");
}

#[test]
fn entries_of_one_of_several_groups_replay_as_released() {
    assert_eq!(replay(one_of_several(), 2, 10_000, Generator::entry), 0x2b34_bb8f, "seed 2");
}

#[test]
fn entries_at_the_limit_of_their_answers_replay_as_released() {
    assert_eq!(
        replay(KvMachine::default(), 3, 150, Generator::entry_at_limit),
        0x2943_06b5,
        "seed 3"
    );
}

#[test]
fn strings_of_one_group_replay_as_released_at_level_two() {
    let machine = at_level(Level::TWO, KvMachine::default());
    assert_eq!(replay(machine, 4, 15_000, Generator::entry), 0xdfd4_30f5, "seed 4");
}

#[test]
fn strings_of_one_of_several_groups_replay_as_released_at_level_two() {
    let machine = at_level(Level::TWO, one_of_several());
    assert_eq!(replay(machine, 5, 5000, Generator::entry), 0x3651_121b, "seed 5");
}

#[test]
fn entries_at_the_limit_of_their_answers_replay_as_released_at_level_two() {
    let machine = at_level(Level::TWO, KvMachine::default());
    assert_eq!(replay(machine, 6, 12, Generator::entry_at_limit), 0x0a14_4d5b, "seed 6");
}

#[test]
fn strings_of_one_group_replay_as_released_at_level_three() {
    let machine = at_level(Level::THREE, KvMachine::default());
    assert_eq!(replay(machine, 9, 4000, Generator::entry), 0xa623_c53a, "seed 9");
}

#[test]
fn strings_of_one_of_several_groups_replay_as_released_at_level_three() {
    let machine = at_level(Level::THREE, one_of_several());
    assert_eq!(replay(machine, 10, 2000, Generator::entry), 0xc1d9_9389, "seed 10");
}

#[test]
fn entries_at_the_limit_of_their_answers_replay_as_released_at_level_three() {
    let machine = at_level(Level::THREE, KvMachine::default());
    assert_eq!(replay(machine, 11, 6, Generator::entry_at_limit), 0x3c24_f6fb, "seed 11");
}

#[test]
fn strings_of_one_group_replay_as_released_at_level_four() {
    let machine = at_level(Level::FOUR, KvMachine::default());
    assert_eq!(replay(machine, 16, 4000, Generator::entry), 0x60ec_ce13, "seed 16");
}

#[test]
fn strings_of_one_of_several_groups_replay_as_released_at_level_four() {
    let machine = at_level(Level::FOUR, one_of_several());
    assert_eq!(replay(machine, 17, 2000, Generator::entry), 0x4553_a637, "seed 17");
}

#[test]
fn strings_of_one_group_replay_as_released_at_level_five() {
    let machine = at_level(Level::FIVE, KvMachine::default());
    assert_eq!(replay(machine, 18, 4000, Generator::entry), 0xdd64_c5fd, "seed 18");
}

#[test]
fn strings_of_one_of_several_groups_replay_as_released_at_level_five() {
    let machine = at_level(Level::FIVE, one_of_several());
    assert_eq!(replay(machine, 19, 2000, Generator::entry), 0x4c90_7535, "seed 19");
}
