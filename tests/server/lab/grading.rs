//! Tests the seeds, points and reports of `oarlock lab run`. Also tests `oarlock lab grade`, with a
//! shell script in place of cargo.

use std::fs;
use std::process::Output;

use serde_json::{Value, json};

use super::{Playground, check_has, line_of, script, stderr, stdout};
use crate::support::processes::oarlock;

impl Playground {
    fn json(&self) -> Value {
        serde_json::from_slice(&fs::read(self.path("out.json")).unwrap()).unwrap()
    }

    fn junit(&self) -> String {
        fs::read_to_string(self.path("out.xml")).unwrap()
    }

    /// Grades a submission whose library is `library`, and whose other files are all invalid.
    fn grade(&self, library: &str, points: &str, flags: &[&str]) -> Output {
        for folder in ["alice/src", "alice/tests"] {
            fs::create_dir_all(self.path(folder)).unwrap();
        }
        for file in ["Cargo.toml", "build.rs", "tests/labs.rs", "points.txt"] {
            fs::write(self.path("alice").join(file), "spoilt").unwrap();
        }
        fs::write(self.path("alice/src/lib.rs"), library).unwrap();
        fs::write(self.path("points"), points).unwrap();

        let mut command = oarlock(["lab", "grade", "alice", "--points", "points"]);
        command.args(["--json", "out.json", "--junit", "out.xml"]).args(flags);
        command.env("CARGO", script()).env("OARLOCK_TIME", "real").env("OARLOCK_SEED", "2");
        command.env("FAKE_SUITE", self.path("fake")).env("TMPDIR", self.path("tmp"));
        command.current_dir(self.dir.path()).output().unwrap()
    }
}

#[test]
fn a_test_earns_its_share_only_if_it_passes_with_every_seed() {
    let playground = Playground::new();
    fs::write(playground.path("points"), "2A 5\n2D 30\n").unwrap();
    let args = "good seeded --seeds 1..3 --points points --json out.json --junit out.xml";
    let mut command = playground.command(&args.split(' ').collect::<Vec<_>>());
    let output = command.current_dir(playground.dir.path()).output().unwrap();

    check_has(&stderr(&output), &["1 of 6 runs failed"]);
    let text = stdout(&output);
    check_has(&text, &["seeded-2.html", "--persister disk --seed 2\n", "2.5 of 35 points"]);

    // `flaky_2a` was not selected, so its share is not earned.
    let report = playground.json();
    let part = json!({"part": "2A", "tests": 2, "passed": 1, "points": 2.5, "points_max": 5});
    assert_eq!(report["parts"][0], part);
    assert_eq!(report["parts"][1]["points"], 0.0);
    let failure = &report["tests"][1]["failures"][0];
    assert_eq!((&failure["seed"], &failure["page"]), (&json!("2"), &json!("seeded-2.html")));
    check_has(
        &playground.junit(),
        &[
            "<testsuite name=\"2A\" tests=\"1\" failures=\"0\"",
            "<failure message=\"S0 &lt;leads&gt; &amp; &quot;lies&quot;\">seed 2: ",
        ],
    );
}

#[test]
fn wrong_points_files_and_unused_rafts_are_refused_before_any_run() {
    let playground = Playground::new();
    fs::write(playground.path("points"), "4B 5").unwrap();
    let cases = [
        ("good --points points", "4B has points but no tests"),
        ("good --json nowhere/out.json", "there is no folder nowhere"),
        ("good --seeds 1..2 --times 2", "cannot be used with"),
        ("good 3A --raft toy", "undecided_3a does not use the Raft \"toy\""),
    ];
    for (args, expected) in cases {
        let mut command = playground.command(&args.split(' ').collect::<Vec<_>>());
        let output = command.current_dir(playground.dir.path()).output().unwrap();
        assert!(!output.status.success(), "{args}");
        check_has(&stderr(&output), &[expected]);
    }
    assert!(!playground.path("fake/calls").exists());
}

#[test]
fn only_the_sources_of_a_submission_count() {
    let playground = Playground::new();
    let output = playground.grade("right", "2C 7", &["--seeds", "5..5"]);
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(line_of(&stdout(&output), "2C"), "2C 1 of 1 7 of 7");

    let built = |file| fs::read_to_string(playground.path("fake/crate").join(file));
    assert_eq!(built("src/lib.rs").unwrap(), "right");
    assert!(built("build.rs").is_err());
    for file in ["Cargo.toml", "tests/labs.rs", "suites/lab/src/lib.rs"] {
        assert_ne!(built(file).unwrap(), "spoilt");
    }

    let variables = fs::read_to_string(playground.path("fake/variables-memory")).unwrap();
    let expected = "OARLOCK_PAGE_DIR=lab-logs/alice\nOARLOCK_PERSISTER=memory\nOARLOCK_SEED=5\n";
    assert_eq!(variables, expected);
    assert_eq!(fs::read_dir(playground.path("tmp")).unwrap().count(), 0, "temporary files");
}

#[test]
fn a_later_submission_gets_unchanged_suites_and_no_source_of_an_earlier_one() {
    let playground = Playground::new();
    fs::create_dir_all(playground.path("alice/src")).unwrap();
    fs::write(playground.path("alice/src/first.rs"), "").unwrap();
    playground.grade("right", "2C 7", &["--seeds", "5..5"]);

    let folders = fs::read_dir(playground.path("lab-logs")).unwrap().flatten();
    let kept = folders.map(|folder| folder.path()).find(|path| path.join("suites").exists());
    fs::write(kept.unwrap().join("tests/labs.rs"), "spoilt").unwrap();
    fs::remove_file(playground.path("alice/src/first.rs")).unwrap();
    fs::remove_dir_all(playground.path("fake/crate")).unwrap();

    assert!(playground.grade("right", "2C 7", &["--seeds", "5..5"]).status.success());
    assert!(!playground.path("fake/crate/src/first.rs").exists());
    assert_ne!(fs::read_to_string(playground.path("fake/crate/tests/labs.rs")).unwrap(), "spoilt");
}

#[test]
fn a_submission_that_spins_or_floods_its_log_gets_a_grade() {
    let playground = Playground::new();
    let output = playground.grade("right", "2D 9", &["--seeds", "1..1", "--limit", "1"]);
    assert!(output.status.success(), "{}", stderr(&output));
    check_has(&stdout(&output), &["3 of 9 points"]);
    let report = playground.json();
    let reason = |test: usize| report["tests"][test]["failures"][0]["reason"].clone();
    assert_eq!(reason(1), "timed out: killed after 1s of processor time");
    assert_eq!(reason(2), "killed after 64 MiB of output; print less");
}

#[test]
fn a_submission_that_does_not_compile_gets_no_points() {
    let playground = Playground::new();
    let output = playground.grade("wrong", "2A 10", &[]);
    assert!(output.status.success(), "{}", stderr(&output));
    check_has(&stdout(&output), &["error: no <item>", "alice does not compile", "0 of 10 points"]);
    assert_eq!(playground.json()["outcome"], "does_not_compile");
    check_has(&playground.junit(), &["errors=\"1\"", "error: no &lt;item&gt;"]);
}

#[test]
fn a_build_that_fails_for_the_graders_reasons_gives_no_grade() {
    let playground = Playground::new();
    let output = playground.grade("offline", "2A 10", &[]);
    assert!(!output.status.success());
    check_has(&stderr(&output), &["failed to download serde"]);
    assert!(!playground.path("out.json").exists());
}
