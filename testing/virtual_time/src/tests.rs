//! Tests that the attribute really uses virtual time, and that it reports failures.

use std::panic::catch_unwind;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, thread};

use crate::process;

/// Makes `a_failure_in_the_child_process_fails_the_test` panic.
const FAIL_VARIABLE: &str = "OARLOCK_TEST_FAILS";

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn a_sleep_of_an_hour_ends_at_once() {
    const HOUR: Duration = Duration::from_secs(3600);
    if !process::is_own_process() {
        return process::run(process::command_for(&process::this_executable()));
    }

    let real_start = Instant::now();
    crate::simulate(1, crate::FAST_SYNC, || {
        let start = Instant::now();
        thread::sleep(HOUR);
        assert!(start.elapsed() >= HOUR);
    });
    assert!(real_start.elapsed() < HOUR);
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn the_body_of_a_test_runs_on_the_simulated_kernel_unless_real_time_is_requested() {
    let wants_real_time = env::var(crate::TIME_VARIABLE).is_ok_and(|time| time == "real");
    crate::run_test(|| assert_eq!(oarlock_kernel::Host::current().is_none(), wants_real_time));
}

#[test]
fn a_failure_in_the_child_process_fails_the_test() {
    if env::var_os(FAIL_VARIABLE).is_some() {
        return crate::run_test(|| panic!("this failure is expected"));
    }

    let outcome = catch_unwind(|| {
        let mut command = process::command_for(&process::this_executable());
        command.env(FAIL_VARIABLE, "1");
        process::run(command);
    });
    let message = outcome.unwrap_err().downcast::<String>().unwrap();
    assert!(message.contains("failed in its own process"), "{message}");
}

#[test]
#[should_panic(expected = "has no test")]
fn a_child_process_that_runs_no_test_fails_the_test() {
    let mut command = Command::new(process::this_executable());
    command.args(["--exact", "no_such_test"]);
    process::run(command);
}
