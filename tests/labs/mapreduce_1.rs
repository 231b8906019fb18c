//! Lab 1, MapReduce: the seven checks of `test-mr.sh` (2022), and the variants in the Go tests of
//! 2026.

use std::thread;
use std::time::Duration;

use crate::harness::own_process;
use crate::mapreduce::{Check, wait_for_first};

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
#[test]
fn wc_1() {
    own_process!();
    let check = Check::begin("wc", LIMIT);
    run(&check, 3);
    check.compare_with_sequential("wc");
}

/// `indexer test`, `TestIndexer`
///
/// Goal: an index, whose values are the names of the input files.
#[test]
fn indexer_1() {
    own_process!();
    let check = Check::begin("indexer", LIMIT);
    run(&check, 2);
    check.compare_with_sequential("indexer");
}

/// `map parallelism test`, `TestMapParallel`
///
/// Goal: two workers do map tasks at the same time. Each task counts the processes that do one.
#[test]
fn map_parallel_1() {
    own_process!();
    let check = Check::begin("mtiming", LIMIT);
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
#[test]
fn reduce_parallel_1() {
    own_process!();
    let check = Check::begin("rtiming", LIMIT);
    run(&check, 2);
    let output = check.output();
    let beside = output.iter().filter(|line| line.ends_with(" 2")).count();
    assert!(beside >= 2, "too few at the same time: {output:?}");
}

/// `TestJobCount`
///
/// Goal: each map task is done once as long as no worker fails, though some take seconds.
#[test]
fn job_count_1() {
    own_process!();
    let check = Check::begin("jobcount", LIMIT);
    run(&check, 4);
    assert_eq!(check.output(), ["a 8"]);
}

/// `job count test`
///
/// Goal: like `job_count_1`, but two of four workers start only after the second has ended, and
/// find nothing to do.
#[test]
fn job_count_2022_1() {
    own_process!();
    let check = Check::begin("jobcount", LIMIT);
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

/// `early exit test` (three workers), `TestEarlyExit` (four)
///
/// Goal: no process ends before the whole output is there, though two reduce tasks take long.
fn early_exit(workers: usize) {
    let check = Check::begin("early_exit", LIMIT);
    let mut processes = vec![check.coordinator()];
    processes.extend((0..workers).map(|_| check.worker()));
    wait_for_first(&mut processes);
    let output = check.output();
    for process in processes {
        process.wait();
    }
    assert_eq!(output, check.output(), "it changed after the first process had ended");
    check.compare_with_sequential("early_exit");
}

#[test]
fn early_exit_1() {
    own_process!();
    early_exit(4);
}

#[test]
fn early_exit_2022_1() {
    own_process!();
    early_exit(3);
}

/// `crash test` (a second later), `TestCrashWorker` (at once)
///
/// Goal: the output is right although workers keep crashing and stalling. Each crashed worker is
/// replaced after `pause`.
fn crash_worker(pause: Duration) {
    let check = Check::begin("crash", CRASH_LIMIT);
    let mut coordinator = check.coordinator();
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while check.is_listening() {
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

#[test]
fn crash_worker_1() {
    own_process!();
    crash_worker(Duration::ZERO);
}

#[test]
fn crash_worker_2022_1() {
    own_process!();
    crash_worker(Duration::from_secs(1));
}
