//! Replay tests. Replaying a log must reproduce the results that its clients originally got. So these tests generate
//! logs from fixed seeds, and require the same results and states as in the release that froze the log's feature level.
//!
//! Level 1 was frozen by commit 4eba479, level 2 by bbccc67a, level 3 by 70417d92, level 4 by version 0.4.0, and level 5
//! by version 0.5.0.
//!
//! The logs contain every data command, directly and in scripts, with valid and invalid arguments. `digests` has the logs
//! that all levels share, and each `level_…` module has the logs for what is new in its level. Each test records a transcript of the
//! results, and compares its digest with the digest that the release produces. To see where two builds differ, run the
//! test in both with `-- --nocapture` and `OARLOCK_TRANSCRIPT=1`.
#![cfg(feature = "scripts")]

mod command_lists;
mod digests;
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
use groups::routing_of;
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
        machine.apply_at(2 * nth, Request::tick(NodeClock::default().timestamp(1, now))).unwrap();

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
