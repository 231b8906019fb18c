//! Runs the suites on the answers, as in a student's crate, and checks that they find each known
//! mistake.

mod catalogue;
mod planted;

use std::env;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use oarlock_lab::run::Test;
use oarlock_lab::simulated::rafts;
use oarlock_lab::suites::mapreduce_1::crash_in_output_1;
use oarlock_lab::suites::raft_2d::snapshot_install_un_crash_2d;
use oarlock_lab::{LabApplication, LabMapReduce, Programs};
use oarlock_lab_answers::kv::{Clerk, Server};
use oarlock_lab_answers::mr::MapReduce;
use oarlock_lab_answers::raft::Raft;
use oarlock_lab_answers::{rsm, rsmkv, shardctrler, shardgrp, shardkv, versioned};

oarlock_lab::course_filters! { aliases: &[], hint: None }
oarlock_lab::raft_tests!(Raft);
oarlock_lab::kv_tests!(Server, Clerk);
oarlock_lab::versioned_tests!(versioned::Server, versioned::Clerk, versioned::Lock);
oarlock_lab::shard_tests!(shardctrler::Server, shardctrler::Clerk, shardkv::Server, shardkv::Clerk);
oarlock_lab::stored_shard_tests!(
    versioned::Server,
    shardgrp::Controller,
    shardgrp::Server,
    shardgrp::Clerk
);
oarlock_lab::rsm_tests!(rsm::Replica<_>, rsmkv::Server, rsmkv::Clerk);

// Only a few checks of lab 1 run here, because the others wait for minutes. To run those on the
// answers, use `tests/labs/raft` with `OARLOCK_MAPREDUCE=toy`.
oarlock_lab::suite! { run_mapreduce_test, mapreduce_1 in suites: indexer_1, crash_in_output_1, }

#[test]
fn course_filters_select_the_tests_of_a_part() {
    let selected = |filter: &str| {
        let mut command = Command::new(env::current_exe().unwrap());
        let output = command.args(["--list", "--format=terse", filter]).output().unwrap();
        assert!(output.status.success(), "{filter}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    for part in "2A 2B 2C 2D 3A 3B 4A 4B 5A 5B 5C 6A 6B 6C".split(' ') {
        let lower = part.to_lowercase();
        let tests = selected(part);
        assert!(tests.contains(&format!("_{lower}: test")), "{part}: {tests}");
        assert!(tests.lines().all(|test| test.contains(&lower)), "{part}: {tests}");
        assert_eq!(tests, selected(&lower));
    }

    // In the workspace, `cargo test 4C` is meant for `tests/labs/raft`, and must not fail here.
    assert_eq!(selected("4C"), "");
}

fn run_mapreduce_test(test: Test<Programs>) {
    test.run_in_processes::<MapReduce>();
}

#[test]
#[should_panic(expected = "rename it when it is complete")]
fn output_that_is_written_in_place_is_found() {
    struct WritesInPlace;

    impl LabMapReduce for WritesInPlace {
        fn coordinate(socket: &Path, files: &[String], n_reduce: usize) {
            planted::mr::MapReduce::coordinate(socket, files, n_reduce);
        }

        fn work(socket: &Path, application: LabApplication) {
            planted::make("WritesInPlace");
            planted::mr::MapReduce::work(socket, application);
        }
    }

    let name = "output_that_is_written_in_place_is_found";
    Test { name, runs_alone: false, body: crash_in_output_1 }.run_in_processes::<WritesInPlace>();
}

#[test]
fn a_failed_job_keeps_its_files_only_on_request() {
    for keeps_files in [false, true] {
        let temporary = tempfile::tempdir().unwrap();
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", "output_that_is_written_in_place_is_found", "--nocapture"]);
        command.env("TMPDIR", temporary.path()).env_remove("OARLOCK_KEEP_FILES");
        command.envs(keeps_files.then_some(("OARLOCK_KEEP_FILES", "1")));
        let printed = String::from_utf8(command.output().unwrap().stdout).unwrap();

        let folder = printed.lines().find_map(|line| line.split_once(" files are in "));
        assert_eq!(
            folder.is_some_and(|(_, path)| Path::new(path).is_dir()),
            keeps_files,
            "{printed}"
        );
        assert_eq!(printed.contains("with OARLOCK_KEEP_FILES=1"), !keeps_files, "{printed}");
        assert_eq!(temporary.path().read_dir().unwrap().count(), usize::from(keeps_files));
    }
}

/// Serializes the tests that switch on a mistake or keep the records of runs in memory. Only one
/// mistake can be active at a time. Also, the memory that one test frees would hide a leak from a
/// test that measures the heap.
static RECORDS: Mutex<()> = Mutex::new(());

/// `OARLOCK_MISTAKE_SEEDS=100` tries that many seeds, and prints how many found each mistake.
#[test]
fn each_known_mistake_is_found_and_explained() {
    let _alone = RECORDS.lock();
    let seeds = env::var("OARLOCK_MISTAKE_SEEDS").map_or(1, |count| count.parse().unwrap());
    let mut missed = Vec::new();
    for mistake in catalogue::MISTAKES {
        planted::make(mistake.name);
        let records: Vec<_> = (1..=seeds).map(|seed| (mistake.test)(seed).failure).collect();
        let messages = || records.iter().flatten().map(|failure| &failure.message);
        let explained = messages().filter(|message| message.contains(mistake.says)).count();
        let first = messages().next().map_or("", String::as_str);
        println!(
            "{}: {} of {seeds} found, {explained} as expected: {first}",
            mistake.name,
            messages().count()
        );
        for (piece, right_for) in catalogue::DIAGNOSES {
            let is_right = right_for.contains(&mistake.name);
            let wrong = messages().find(|message| message.contains(piece) && !is_right);
            assert_eq!(wrong, None, "a wrong diagnosis of {}", mistake.name);
        }
        if explained == 0 {
            missed.push(mistake.name);
        }
    }
    assert!(missed.is_empty(), "the seeds from 1 to {seeds} miss {missed:?}");
}

/// This test runs in a process of its own, so that it need not wait for [`RECORDS`].
#[test]
fn no_scene_takes_a_harmless_habit_for_a_mistake() {
    const ALONE: [&str; 2] = ["--exact", "no_scene_takes_a_harmless_habit_for_a_mistake"];

    if !env::args().skip(1).eq(ALONE) {
        let output = Command::new(env::current_exe().unwrap()).args(ALONE).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains("1 passed"), "{output:?}");
        return;
    }

    let mut scenes: Vec<_> = catalogue::MISTAKES
        .iter()
        .filter(|mistake| {
            ["scenes", "rsm_scenes"].iter().any(|it| mistake.test_name.starts_with(it))
        })
        .collect();
    scenes.dedup_by_key(|scene| scene.test_name);
    for habit in catalogue::HABITS {
        planted::make(habit);
        for scene in &scenes {
            assert_eq!((scene.test)(1).failure, None, "{habit} in {}, seed 1", scene.test_name);
        }
    }
}

#[test]
fn a_seed_is_the_same_run_event_for_event() {
    let _alone = RECORDS.lock();
    let test = Test { name: "", runs_alone: false, body: snapshot_install_un_crash_2d };
    let [first, second, other] = [1, 1, 2].map(|seed| test.record(rafts::<Raft>, seed));
    assert_eq!(first.failure, None);
    assert!(first == second, "seed 1 went two ways");
    assert!(first.events != other.events, "seeds 1 and 2 went the same way");
}
