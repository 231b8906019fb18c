//! `lab new`, `answer` and `show`, as a student runs them outside the checkout.

use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::Value;

use super::{check_has, stderr, stdout};
use crate::support::processes::oarlock;

/// Runs `oarlock lab ARGS` in `folder`.
fn lab(folder: &Path, args: &str) -> Output {
    let mut command = oarlock(["lab"]);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("OARLOCK_")) {
        command.env_remove(name);
    }
    // The student's crate must use its own target directory. Otherwise its build would wait for the
    // lock on this workspace's target directory, or write into that directory.
    command.env_remove("CARGO_TARGET_DIR");
    // These tests build much and run little.
    command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0");
    command.args(args.split(' ')).current_dir(folder).output().unwrap()
}

#[track_caller]
fn check_refused(output: Output, expected: &str) {
    assert!(!output.status.success(), "{}", stdout(&output));
    check_has(&stderr(&output), &[expected]);
}

fn new_crate() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let output = lab(dir.path(), "new .");
    assert!(output.status.success(), "{}", stderr(&output));
    dir
}

#[test]
fn a_students_work_is_never_overwritten() {
    let dir = new_crate();
    let dir = dir.path();
    assert!(!dir.join("answers").exists());
    fs::write(dir.join("src/raft/mod.rs"), "mine").unwrap();
    check_refused(lab(dir, "new ."), "is not empty");
    check_refused(lab(dir, "new Cargo.toml"), "Cargo.toml cannot hold the crate");

    let output = lab(&dir.join("src"), "answer 2b");
    check_has(&stdout(&output), &["2A, 2B, 2C, 2D is in answers/raft"]);
    assert!(!dir.join("answers/kv").exists());
    fs::write(dir.join("answers/raft/mod.rs"), "notes").unwrap();
    check_refused(lab(dir, "answer 2A"), "answers/raft exists");

    check_has(&stdout(&lab(dir, "answer 4A")), &["answers/shardctrler", "answers/rsm"]);
    fs::write(dir.join("answers/rsm/mod.rs"), "notes").unwrap();
    assert!(lab(dir, "answer 4B").status.success());

    assert_eq!(fs::read_to_string(dir.join("answers/rsm/mod.rs")).unwrap(), "notes");
    assert_eq!(fs::read_to_string(dir.join("src/raft/mod.rs")).unwrap(), "mine");
    assert_eq!(fs::read_to_string(dir.join("answers/raft/mod.rs")).unwrap(), "notes");
}

#[test]
fn requests_that_a_students_crate_does_not_support_are_refused() {
    let dir = new_crate();
    check_refused(lab(dir.path(), "run 2A --raft toy"), "leave out --raft");
    check_refused(lab(dir.path(), "run 2A --persister both"), "leave out --persister");
    check_refused(lab(dir.path(), "answer 9Z"), "name one of");
    check_refused(lab(dir.path(), "grade src"), "name the one above it");
    check_refused(lab(dir.path(), "run 2A --seed 1..3"), "--seeds 1..3");

    let elsewhere = tempfile::tempdir().unwrap();
    check_refused(lab(elsewhere.path(), "answer 2A"), "`oarlock lab new`");
    check_refused(lab(elsewhere.path(), "show 2A"), "or add --answer");
}

#[test]
#[ignore = "needs cargo and its registry, to build a student's crate"]
fn every_test_of_a_new_crate_says_what_is_missing_and_the_answer_has_a_page() {
    let dir = new_crate();
    let dir = dir.path();
    let output = lab(dir, "run all --seeds 1..1 --points points.txt --json out.json");
    let report = fs::read(dir.join("out.json")).unwrap_or_else(|_| panic!("{}", stderr(&output)));
    let report: Value = serde_json::from_slice(&report).unwrap();
    assert_eq!(report["points"], 0.0);

    let parts = report["parts"].as_array().unwrap();
    for test in report["tests"].as_array().unwrap() {
        let reason = test["failures"][0]["reason"].as_str().unwrap_or("it passed");
        assert!(reason.contains(": write "), "{}: {reason}", test["name"]);

        let part = test["part"].as_str().unwrap();
        assert!(parts.iter().any(|graded| graded["part"] == part), "{part} has no points");
        assert!(dir.join(format!("tasks/{part}.md")).exists(), "{part} has no tasks");
    }

    assert!(lab(dir, "answer 2A").status.success());
    fs::remove_dir_all(dir.join("src/raft")).unwrap();
    fs::rename(dir.join("answers/raft"), dir.join("src/raft")).unwrap();
    // The file is rewritten, so that cargo sees a source that is newer than its build.
    fs::write(dir.join("src/lib.rs"), fs::read(dir.join("src/lib.rs")).unwrap()).unwrap();
    let output = lab(dir, "show re_election --seed 7");
    check_has(&stdout(&output), &["re_election_2a passed", "lab-logs/re_election_2a-7.html"]);
    assert!(dir.join("lab-logs/re_election_2a-7.html").exists());
}
