//! Checks that numeric results of scripts and commands do not depend on the compiler, the processor or the C library.
//! The reference is the release as built by GCC for baseline x86-64 with the GNU C library. `.ci/processors` runs these
//! tests in other builds.
//!
//! There is one exception. Below feature level 3, the C library computes a power whose base and exponent are both
//! literals. So the digests of those levels require the GNU C library.
//!
//! Each script in this folder generates its input from a seed, and replies with one line for each call that it tests.
//! Any change to a script changes the digests, even a change to a comment, because the results include memory addresses
//! and work costs.

use oarlock_kvserver::{Answer, KvMachine, Level, Op, Request};

use crate::transcript::Transcript;

const LEVEL_ONE_DIGEST: u32 = 0xf4e2_1991;
const LEVEL_TWO_DIGEST: u32 = 0xb5f2_e4d0;
const LEVEL_THREE_DIGEST: u32 = 0xaa2c_dd70;
const LEVEL_FOUR_DIGEST: u32 = 0xd285_7505;

const PRELUDE: &str = include_str!("prelude.lua");

/// A script, and with how many seeds it runs.
struct Exercise {
    source: &'static str,
    seeds: u32,
}

const EXERCISES: [Exercise; 7] = [
    Exercise { source: include_str!("arithmetic.lua"), seeds: 25 },
    Exercise { source: include_str!("commands.lua"), seeds: 10 },
    Exercise { source: include_str!("edges.lua"), seeds: 1 },
    Exercise { source: include_str!("heap.lua"), seeds: 3 },
    Exercise { source: include_str!("integers.lua"), seeds: 1 },
    Exercise { source: include_str!("parsing.lua"), seeds: 15 },
    Exercise { source: include_str!("printing.lua"), seeds: 15 },
];

/// Runs all exercises at `level`, and returns the digest of their replies.
fn replay(level: Level) -> u32 {
    let mut machine = KvMachine::default();
    if level > Level::ONE {
        machine.apply_at(1, Request::raise_level(level)).unwrap();
    }

    let mut transcript = Transcript::default();
    let mut index = 1;
    for Exercise { source, seeds } in EXERCISES {
        for seed in 1..=seeds {
            index += 1;
            let op = Op::eval(&[PRELUDE, source].concat(), &[], &[seed.to_string()]);
            match &machine.execute_at(index, &[op])[0] {
                // A script that has come to its end replies with an array.
                Answer::Reply(reply) if reply.starts_with(b"*") => {
                    for line in reply.split(|byte| *byte == b'\n') {
                        transcript.note_bytes("reply", line);
                    }
                }
                other => panic!("seed {seed} gave {other:?} in\n{source}"),
            }
        }
    }
    transcript.digest()
}

#[test]
fn numbers_replay_as_released_at_level_one() {
    assert_eq!(replay(Level::ONE), LEVEL_ONE_DIGEST);
}

#[test]
fn numbers_replay_as_released_at_level_two() {
    assert_eq!(replay(Level::TWO), LEVEL_TWO_DIGEST);
}

#[test]
fn numbers_are_the_same_in_every_build_at_level_three() {
    assert_eq!(replay(Level::THREE), LEVEL_THREE_DIGEST);
}

#[test]
fn numbers_are_the_same_in_every_build_at_level_four() {
    assert_eq!(replay(Level::FOUR), LEVEL_FOUR_DIGEST);
}
