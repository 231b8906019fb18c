//! A job whose coordinator is killed again and again.

use std::fs;

use crate::folder::{Folder, Running, seven_words, wait_for};

const TASKS: usize = 30;
const KILLS: usize = 10;

#[test]
fn a_job_resumes_after_its_coordinator_is_killed() {
    let folder = Folder::new();
    folder.write("in.txt", &seven_words(TASKS));
    let expected =
        folder.output(&["run", "--map", "./map.sh", "--reduce", "./reduce.sh", "in.txt"]);
    // Each map task appends a line to `done.log` when it has finished, so that the test can count
    // the executions.
    folder.script("slow.sh", "./map.sh && echo done >> done.log && sleep 0.02");
    let job = [
        "run",
        "--map",
        "./slow.sh",
        "--reduce",
        "./reduce.sh",
        "in.txt",
        "--output",
        "out",
        "--task-bytes",
        "1",
        "--workers",
        "1",
    ];
    let done = || {
        let log = fs::read_to_string(folder.path().join("done.log"));
        log.map_or(0, |log| log.lines().count())
    };
    for _ in 0..KILLS {
        let before = done();
        let mut coordinator = Running::start(&mut folder.command(&job));
        wait_for("two more tasks", || (done() >= before + 2).then_some(()));
        coordinator.kill();
    }
    folder.output(&job);
    assert_eq!(folder.parts("out"), expected);
    // Each kill may cause the task that was running to be repeated, but no finished task.
    let done = done();
    assert!((TASKS..=TASKS + KILLS).contains(&done), "{TASKS} map tasks were done {done} times");
}
