//! Checks that the suites detect a wrong Raft. They run on the [toy](super::toy), in a separate
//! process for each verdict, and must find the toy's defects and nothing else.

use std::env;
use std::process::{Command, Output};

/// Tests that the toy passes: it elects leaders, and replicates.
const PASSED: [&str; 4] = [
    "raft_2a::initial_election_2a",
    "raft_2a::re_election_2a",
    "raft_2b::basic_agree_2b",
    "raft_2b::fail_agree_2b",
];

/// Tests that the toy fails, each with its expected message. Servers that have forgotten the log
/// agree on another command at a committed index, and nothing is ever persisted.
const FAILED: [(&str, &str); 4] = [
    ("raft_2c::persist1_2c", "at index 1 S"),
    ("raft_2d::snapshot_basic_2d", "no server has persisted a snapshot"),
    ("raft_2d::snapshot_all_crash_2d", "at index 1 S"),
    ("raft_2d::snapshot_init_2d", "at index 1 S"),
];

#[test]
fn a_toy_that_persists_nothing_is_found_out() {
    let passed = run(&PASSED);
    assert!(passed.status.success(), "the toy should pass {PASSED:?}:\n{}", text(&passed));
    for (test, why) in FAILED {
        let failed = run(&[test]);
        let text = text(&failed);
        assert!(!failed.status.success(), "the toy should fail {test}:\n{text}");
        assert!(text.contains(&format!("test {test} ... FAILED")), "{test} did not run:\n{text}");
        assert!(text.contains(why), "the toy should fail {test} with {why:?}:\n{text}");
    }
}

/// Runs tests of this binary on the toy.
fn run(tests: &[&str]) -> Output {
    let this = env::current_exe().expect("a test binary knows where it is");
    Command::new(this)
        .args(["--exact", "--test-threads=1"])
        .args(tests)
        .env(super::VARIABLE, super::TOY)
        .output()
        .expect("what runs can be run again")
}

fn text(output: &Output) -> String {
    [&output.stdout[..], &output.stderr[..]].map(String::from_utf8_lossy).concat()
}
