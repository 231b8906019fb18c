//! Lab 1, MapReduce. These are the seven checks of the course's script `test-mr.sh` from 2022, and
//! their variants in the course's Go tests from 2026.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::common::StopOnDrop;
use crate::mapreduce::{Check, Programs, wait_for_first};

/// The time limit of a check, as in the labs from 2023 on.
const LIMIT: Duration = Duration::from_secs(45);
const CRASH_LIMIT: Duration = Duration::from_secs(120);

/// Runs the check with `workers` workers until all processes have ended.
fn run(check: &Check, workers: usize) {
    let coordinator = check.coordinator();
    let workers: Vec<_> = (0..workers).map(|_| check.worker()).collect();
    assert!(coordinator.wait().success(), "the coordinator failed");
    for worker in workers {
        assert!(worker.wait().success(), "a worker failed");
    }
}

/// `wc test`, `TestWc`
///
/// Goal: three workers count words as one process does.
pub fn wc_1(programs: Programs) {
    let check = Check::begin(programs, "wc", LIMIT);
    run(&check, 3);
    check.compare_with_sequential("wc");
}

/// `indexer test`, `TestIndexer`
///
/// Goal: the workers build a correct inverted index, which maps each word to the names of the input
/// files that contain it.
pub fn indexer_1(programs: Programs) {
    let check = Check::begin(programs, "indexer", LIMIT);
    run(&check, 2);
    check.compare_with_sequential("indexer");
}

/// `map parallelism test`, `TestMapParallel`
///
/// Goal: two workers do map tasks at the same time. Each map task counts the processes that are
/// running a map task at that moment.
pub fn map_parallel_1(programs: Programs) {
    let check = Check::begin(programs, "mtiming", LIMIT);
    run(&check, 2);
    let output = check.output();
    let times = output.iter().filter(|line| line.starts_with("times-")).count();
    assert_eq!(times, 2, "workers that did map tasks: {output:?}");
    let is_beside = |line: &String| line.starts_with("parallel-") && line.contains(" 2");
    assert!(output.iter().any(is_beside), "no two at the same time: {output:?}");
}

/// `reduce parallelism test`, `TestReduceParallel`
///
/// Goal: two workers do reduce tasks at the same time.
pub fn reduce_parallel_1(programs: Programs) {
    let check = Check::begin(programs, "rtiming", LIMIT);
    run(&check, 2);
    let output = check.output();
    let beside = output.iter().filter(|line| line.ends_with(" 2")).count();
    assert!(beside >= 2, "too few at the same time: {output:?}");
}

/// `TestJobCount`
///
/// Goal: each map task is done once as long as no worker fails, though some take seconds.
pub fn job_count_1(programs: Programs) {
    let check = Check::begin(programs, "jobcount", LIMIT);
    run(&check, 4);
    assert_eq!(check.output(), ["a 8"]);
}

/// `job count test`
///
/// Goal: like `job_count_1`, but with four workers. The last two start only after the second worker
/// has exited, and must find no task left.
pub fn job_count_2022_1(programs: Programs) {
    let check = Check::begin(programs, "jobcount", LIMIT);
    let coordinator = check.coordinator();
    let first = check.worker();
    check.worker().wait();
    let third = check.worker();
    check.worker().wait();
    for process in [coordinator, first, third] {
        process.wait();
    }
    assert_eq!(check.output(), ["a 8"]);
}

/// Goal: no process exits before the job's output is complete, even though two reduce tasks are
/// slow.
fn early_exit(programs: Programs, workers: usize) {
    let check = Check::begin(programs, "early_exit", LIMIT);
    let mut processes = vec![check.coordinator()];
    processes.extend((0..workers).map(|_| check.worker()));
    wait_for_first(&mut processes);
    let output = check.output();
    for process in processes {
        process.wait();
    }
    assert_eq!(output, check.output(), "the output changed after the first process had ended");
    check.compare_with_sequential("early_exit");
}

/// `TestEarlyExit`, with four workers.
pub fn early_exit_1(programs: Programs) {
    early_exit(programs, 4);
}

/// `early exit test`, with three workers.
pub fn early_exit_2022_1(programs: Programs) {
    early_exit(programs, 3);
}

/// Goal: the output is right although workers keep crashing and stalling. Each crashed worker is
/// replaced after `pause`.
fn crash_worker(programs: Programs, pause: Duration) {
    let check = Check::begin(programs, "crash", CRASH_LIMIT);
    let mut coordinator = check.coordinator();
    // The socket file may remain after the coordinator has exited, so this flag signals the exit
    // instead.
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&done);
        for _ in 0..3 {
            scope.spawn(|| {
                while check.is_listening() && !done.load(Ordering::SeqCst) {
                    check.worker().wait();
                    thread::sleep(pause);
                }
            });
        }
        while coordinator.ended().is_none() {
            thread::sleep(Duration::from_millis(10));
        }
    });
    assert!(coordinator.wait().success(), "the coordinator failed");
    check.compare_with_sequential("nocrash");
}

/// `TestCrashWorker`: a crashed worker is replaced at once.
pub fn crash_worker_1(programs: Programs) {
    crash_worker(programs, Duration::ZERO);
}

/// `crash test`: a crashed worker is replaced a second later.
pub fn crash_worker_2022_1(programs: Programs) {
    crash_worker(programs, Duration::from_secs(1));
}

/// An additional test that the course does not have. The course's crash test never kills a worker
/// in the middle of a write, and the next worker replaces the file anyway.
///
/// Goal: an output file is complete or absent, also if its worker dies while it writes the file.
pub fn crash_in_output_1(programs: Programs) {
    let check = Check::begin(programs, "large", LIMIT);
    let _coordinator = check.coordinator();
    let status = check.worker_that_dies_in_a_write().wait();
    // A process that a signal has ended has no exit code.
    assert!(status.code().is_none(), "a worker ended before it wrote any output ({status})");
    check.check_nothing_is_half_written();
}
