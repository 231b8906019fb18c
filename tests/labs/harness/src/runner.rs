//! Runs each lab test in its own process.
//!
//! Under `cargo test`, the parent process chooses virtual time and a fixed seed, unless the environment says otherwise.
//! `oarlock lab run` starts the process itself, in order to measure a test and to repeat it many times. The defaults are
//! then real time and a fresh seed.
//!
//! A test needs its own process in real time too, because it counts the threads and the processor time of the process,
//! and records the last events of all peers.

use std::env;
use std::ops::Range;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::Duration;

use oarlock_lab::run::Test;
use parking_lot::RecursiveRwLock;
use virtual_time::process;

use crate::{seed, threads};

/// How long a sync takes in virtual time: as long as on a hard disk. Many tests let their clients write as fast as they
/// can for some seconds, so a faster disk would only multiply the operations, and with them the real time of the test.
const SYNC_TIME: Range<Duration> = Duration::from_millis(4)..Duration::from_millis(12);

/// A lock that every test holds while it runs. A test that measures latency in real time holds it
/// exclusively, and all other tests share it.
static MACHINE: RecursiveRwLock<()> = RecursiveRwLock::new(());

/// Runs a test of the suites on `subject`.
pub fn run_test<S>(test: Test<S>, subject: impl FnOnce() -> S + Send) {
    run(test.runs_alone, || (test.body)(subject()));
}

/// Runs a test that is not one of the suites, and that starts servers on a [`Testbed`](crate::Testbed).
pub fn run_scene(body: impl FnOnce() + Send) {
    run(false, body);
}

/// Runs a test of lab 1. Its coordinator and workers are real processes, which cannot share a virtual clock.
pub fn run_in_real_time<S>(test: Test<S>, subject: S) {
    if process::is_own_process() {
        (test.body)(subject);
    } else {
        run_in_executable(&process::this_executable(), test.runs_alone);
    }
}

fn run(runs_alone: bool, body: impl FnOnce() + Send) {
    if !process::is_own_process() {
        return run_in_executable(&process::this_executable(), runs_alone);
    }

    if virtual_time::is_enabled() && env::var_os(virtual_time::TIME_VARIABLE).is_some() {
        virtual_time::simulate(seed::for_this_test(), SYNC_TIME, || {
            body();
            threads::let_detached_threads_exit();
        });
    } else {
        body();
    }
    threads::check_none_left();
}

/// Runs the test with the same name as the current test in `executable`. If `runs_alone` is set and
/// the test runs in real time, no other test runs at the same time.
pub fn run_in_executable(executable: &Path, runs_alone: bool) {
    let mut command = process::command_for(executable);
    if process::is_own_process() {
        // Replace this process instead of spawning a child, because `oarlock lab run` applies its
        // limits to this process, and kills it when it exceeds them.
        let error = command.exec();
        panic!("{} does not start: {error}", executable.display());
    }

    if let Some(raft) = env::var("OARLOCK_RAFT").ok().filter(|raft| raft != "oarlock") {
        let test = process::test_name();
        panic!("OARLOCK_RAFT={raft}: only 2A to 2D use that Raft, and {test} does not; unset it");
    }
    if virtual_time::is_enabled() {
        let seed = virtual_time::requested_seed().unwrap_or(virtual_time::DEFAULT_SEED);
        command.env(virtual_time::SEED_VARIABLE, seed.to_string());
        command.env(virtual_time::TIME_VARIABLE, "virtual");
    }

    // This kind of lock lets other tests start even while a test is waiting for the exclusive lock.
    // The waiting test runs when they have all finished.
    let _turn = if runs_alone && !virtual_time::is_enabled() {
        (None, Some(MACHINE.write()))
    } else {
        (Some(MACHINE.read()), None)
    };
    process::run(command);
}
