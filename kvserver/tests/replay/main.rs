//! An entry replays to what was answered: seeded logs give the answers and the states that they give
//! in release 4eba479.
//!
//! The logs hold every command on data, directly and in scripts, with good and bad arguments. Each
//! test compares a digest of a transcript with the digest that the release produces. To see where two
//! builds differ, run the test in both with `-- --nocapture` and `OARLOCK_TRANSCRIPT=1`.
#![cfg(feature = "scripts")]

mod generator;
mod independence;

use std::fmt::Write as _;
use std::time::Duration;

use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_kvserver::sharding::{Key, Scope, ShardCall, ShardState, Sharding, scope_of};
use oarlock_kvserver::{Answer, Answers, KvMachine, Level, NodeClock, Now, Op, Request, keys_of};
use oarlock_sync::random::SplitMix64;

use generator::Generator;

/// An answer of more bytes stands in the transcript with its length alone.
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
    let mut transcript = String::new();
    for nth in 1..=entries {
        let monotonic = Duration::from_millis(37 * nth);
        let now = Now { monotonic, wall: Duration::from_secs(2_000_000_000) + monotonic };
        machine.apply_at(2 * nth, Request::tick(NodeClock::default().stamp(1, now))).unwrap();

        let ops = next_entry(&mut generator);
        let answers = machine.execute_at(2 * nth + 1, &ops);
        for (op, answer) in ops.iter().zip(answers.iter()) {
            writeln!(transcript, "{op:?} {} => {}", routing_of(op), show(answer)).unwrap();
        }
        if nth % STATE_INTERVAL == 0 {
            writeln!(transcript, "state {:08x}", crc32fast::hash(&machine.to_bytes())).unwrap();
        }
    }

    if std::env::var_os("OARLOCK_TRANSCRIPT").is_some() {
        print!("{transcript}");
    }
    crc32fast::hash(transcript.as_bytes())
}

/// How the front end routes `op`. It refuses the commands of later levels, so they need no group.
fn routing_of(op: &Op) -> String {
    match op {
        Op::Command { words, .. } if DATA_COMMANDS.resolve_at(Level::ONE, words).is_err() => {
            format!("Ok({:?}) []", Scope::Any)
        }
        _ => format!("{:?} {:?}", scope_of(op), keys_of(op)),
    }
}

fn show(answer: &Answer) -> String {
    match answer {
        Answer::Bytes(bytes) | Answer::Reply(bytes) if bytes.len() > SHOWN_BYTES_MAX => {
            format!("{} bytes", bytes.len())
        }
        short => format!("{short:?}"),
    }
}

/// Makes a store one of several groups, and does nothing else.
#[derive(Debug)]
struct OneOfSeveral;

impl ShardState for OneOfSeveral {
    fn apply(&mut self, _: &mut KvMachine, _: u64, _: ShardCall<'_>) -> Answer {
        Answer::Nil
    }

    fn read(&self, _: &KvMachine, _: &dyn Fn(&[Op]) -> Answers, _: ShardCall<'_>) -> Answer {
        Answer::Nil
    }

    fn note(&mut self, _: &[Key]) {}

    fn sharding(&self) -> Sharding {
        Sharding { is_on: true, slots_held: 1, ..Sharding::default() }
    }

    fn snapshot_extension(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn entries_of_one_group_replay_as_released() {
    assert_eq!(replay(KvMachine::default(), 1, 30_000, Generator::entry), 0x8ba5_0bf5, "seed 1");
}

#[test]
fn entries_of_one_of_several_groups_replay_as_released() {
    let mut machine = KvMachine::default();
    machine.set_shard_state(Box::new(OneOfSeveral));
    assert_eq!(replay(machine, 2, 10_000, Generator::entry), 0x2b34_bb8f, "seed 2");
}

#[test]
fn entries_at_the_limit_of_their_answers_replay_as_released() {
    assert_eq!(
        replay(KvMachine::default(), 3, 150, Generator::entry_at_limit),
        0x2943_06b5,
        "seed 3"
    );
}
