//! Jobs that fail or are stopped: no data is lost silently, finished work is kept while it is
//! valid, and no files or processes are left behind.

use std::fs;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use rustix::process::{Pid, Signal, kill_process};

use crate::folder::{Folder, Running, wait_for};
use crate::program::refused;

/// A folder with three files of one line each.
fn folder() -> Folder {
    let folder = Folder::new();
    for name in ["a", "b", "c"] {
        folder.write(&format!("in/{name}"), &format!("{name}\n"));
    }
    folder
}

#[test]
fn a_failing_stage_of_a_pipeline_fails_the_job_and_shows_in_the_timeline() {
    let folder = folder();
    folder.script("m.sh", "if grep -q b; then echo boom in $map_input_file >&2; exit 3; fi");
    let error =
        refused(folder.path(), &["run", "--map", "./m.sh|cat", "in", "--timeline", "t.html"]);
    assert!(error.contains("3 of its stage `./m.sh`) at in/b, line 1: b"), "{error}");
    assert!(folder.read("t.html").contains("boom in in/b"));
}

#[test]
fn the_failing_line_is_found_among_files_that_share_a_process() {
    let folder = folder();
    let error = refused(folder.path(), &["run", "--map", "! grep c", "in", "--split", "lines"]);
    assert!(error.contains("at in/c, line 1: c"), "{error}");
}

#[test]
fn a_mistyped_reducer_or_timeline_is_refused_before_any_map_runs() {
    let folder = folder();
    let job = ["run", "--map", "touch ran; cat", "in", "--output", "out"];
    for mistake in [["--reduce", "./redcue.sh"], ["--timeline", "missing/t.html"]] {
        let error = refused(folder.path(), &[&job[..], &mistake].concat());
        assert!(error.contains(mistake[1]), "{error}");
    }
    assert_eq!(folder.names(), ["in", "map.sh", "reduce.sh"]);
}

#[test]
fn finished_map_tasks_survive_a_failing_reducer_but_not_a_change_of_their_script() {
    let folder = folder();
    folder.script("m.sh", "echo >>starts; . ./helper.sh");
    folder.write("helper.sh", "cat");
    let job = |reduce| ["run", "--map", "./m.sh", "--reduce", reduce, "in", "-o", "out", "--force"];
    let sorted_output = || {
        let mut letters: Vec<_> = folder.parts("out").chars().filter(|&c| c != '\n').collect();
        letters.sort_unstable();
        String::from_iter(letters)
    };

    // The reducer fails on one partition only. The results of the others must not be kept.
    let error = refused(folder.path(), &job("! grep c && echo stale"));
    assert!(error.contains("(3 of 3) are kept"), "{error}");
    folder.output(&job("cat"));
    assert_eq!(sorted_output(), "abc");
    assert_eq!(folder.read("starts").len(), 3);

    refused(folder.path(), &job("exit 2"));
    folder.write("helper.sh", "tr a-z A-Z");
    assert!(folder.remarks(&job("cat")).contains("helper.sh has changed"));
    assert_eq!(sorted_output(), "ABC");
}

#[test]
fn finished_map_tasks_are_not_reused_once_a_pattern_or_a_variable_gives_something_else() {
    for (map, changed_file, expected) in [
        ("cat lists/*.txt", "lists/a.txt", "b\n"),
        ("cat lists/*.txt", "lists/new.txt", "a\nb\n"),
        ("for f in lists/*.txt; do cat $f; done", "lists/a.txt", "b\n"),
        ("cat \"$LISTS\"/a.txt", "lists/a.txt", "b\n"),
        ("grep -fpat", "pat", "b\n"),
        ("echo $TAG", "unused", "new\n"),
        ("cat lists/*.txt", "unused", "a\n"),
    ] {
        let folder = Folder::new();
        folder.write("in", "a\nb\n");
        folder.write("lists/a.txt", "a\n");
        folder.write("pat", "a\n");
        let run = |reduce, tag| {
            let job =
                ["run", "--map", map, "--reduce", reduce, "--reducers", "1", "in", "-o", "out"];
            let output = folder.command(&job).env("TAG", tag).env("LISTS", "lists").output();
            String::from_utf8(output.unwrap().stderr).unwrap()
        };

        assert!(run("exit 3", "old").contains("are kept"), "{map}");
        folder.write(changed_file, "b\n");
        let remarks = run("cat", "new");
        assert_eq!(folder.parts("out"), expected, "{map}: {remarks}");
        let is_reused = expected == "a\n";
        assert_eq!(remarks.contains("remove .out.job to start over"), is_reused, "{remarks}");
    }
}

#[test]
fn an_empty_command_is_refused() {
    let folder = folder();
    for commands in [["--map", "", "--reduce", "cat"], ["--map", "cat", "--reduce", " "]] {
        let error = refused(folder.path(), &[&["run", "in"], &commands[..]].concat());
        assert!(error.contains("it is empty"), "{error}");
    }
}

#[test]
fn sigterm_stops_a_job_whose_standard_input_is_still_open() {
    let folder = Folder::new();
    let mut command = folder.command(&["run", "--map", "cat", "-", "--output", "out"]);
    let mut job = Running::start(command.stdin(Stdio::piped()));
    wait_for("the copy", || folder.path().join(".out.job/streams").exists().then_some(()));

    kill_process(Pid::from_child(&job.0), Signal::TERM).unwrap();
    assert_eq!(wait_for("the end", || job.0.try_wait().unwrap()).code(), Some(1));
    assert_eq!(folder.names(), ["map.sh", "reduce.sh"]);
}

#[test]
fn sigkill_leaves_neither_a_command_nor_a_temporary_folder() {
    let folder = Folder::new();
    folder.write("in", "a\n");
    let temporary = tempfile::tempdir().unwrap();
    let mut command = folder.command(&["run", "--map", "echo $$ >pid; exec sleep 100", "in"]);
    let mut job = Running::start(command.env("TMPDIR", temporary.path()));
    let pid: u32 = wait_for("the command", || {
        fs::read_to_string(folder.path().join("pid")).ok()?.trim().parse().ok()
    });

    job.kill();
    // Detect the exit through `/proc`: the command line of an exited process is empty, even before
    // the process is reaped.
    let has_ended = || fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty();
    wait_for("the end of the command", || has_ended().then_some(()));
    let is_empty = || fs::read_dir(temporary.path()).unwrap().next().is_none();
    wait_for("the removal of the folder", || is_empty().then_some(()));
}

#[test]
fn a_job_that_release_0_1_0_has_stopped_is_recognised() {
    for (modified, is_same_job) in [(1_700_000_000, true), (1_700_000_001, false)] {
        let folder = Folder::new();
        folder.script("m.sh", r#"[ -z "$HOLD" ] || sleep 5; cat"#);
        let input = fs::File::open(folder.write("in", "k\t1\nk\n")).unwrap();
        input.set_modified(UNIX_EPOCH + Duration::from_secs(modified)).unwrap();
        // That release wrote this number for this job.
        folder.write(".out.job/job", "17673792624595090758");

        let remarks = folder.remarks(&["run", "--map", "./m.sh", "in", "-o", "out"]);
        assert_eq!(!remarks.contains("starts over"), is_same_job, "{remarks}");
    }
}

#[test]
fn a_job_keeps_within_a_limit_on_address_space_or_names_it() {
    let folder = Folder::new();
    folder.write("in", &"oar\n".repeat(8));
    let run = |kilobytes: u32, map: &str| {
        let job = "mr run --reduce 'wc -l' --reducers 1 --workers 8 --task-bytes 1 in";
        let script = format!(r#"ulimit -c 0; ulimit -v {kilobytes}; exec "$0" {job} --map "$1""#);
        let mut shell = std::process::Command::new("/bin/sh");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_oarlock"), map]).current_dir(folder.path());
        let output = shell.output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(text).unwrap())
    };

    let (code, text) = run(200_000, "head -c 4000000 /dev/zero | tr '\\0' x | fold -w 1000");
    assert!(code == Some(0) && text.starts_with("32000\n"), "{code:?}: {text}");
    let (code, text) = run(200_000, "head -c 300000000 /dev/zero");
    assert!(code == Some(1) && text.contains("a higher `ulimit -v`"), "{code:?}: {text}");
    // Each malloc arena reserves address space. All eight workers fit under this limit only if the
    // program limits the number of arenas.
    assert_eq!(run(420_000, "cat"), (Some(0), "8\n".to_owned()));
    let (code, text) = run(70_000, "cat");
    assert!(code == Some(1) && text.contains("a job needs 64 MB"), "{code:?}: {text}");
}
