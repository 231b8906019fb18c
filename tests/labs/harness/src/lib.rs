//! The platform on which the suites of `oarlock-lab` test Oarlock. `tests/labs/raft` and `tests/labs/services` use it.
//!
//! - `testbed` implements the platform with `oarlock-labrpc`. `durable` keeps a server's state across a crash, in
//!   memory or on disk.
//! - `runner` runs each test in its own process, in virtual or real time, and `seed` fixes its random choices.
//! - `watchdog` ends a test that hangs, and `threads` finds leaked threads.
//! - `trace` and `cpu` report what the test did and what it cost.

mod cpu;
mod durable;
mod runner;
mod seed;
mod testbed;
mod threads;
mod trace;
mod watchdog;

pub use runner::{run_in_executable, run_in_real_time, run_scene, run_test};
pub use testbed::{Boot, Testbed, WAIT_TIMEOUT, wait_for};
