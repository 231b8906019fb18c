//! Runs tests with threads, timeouts and sockets in virtual time, so that their results do not depend on the load of
//! the machine.
//!
//! Write `#[virtual_time::test]` instead of `#[test]`. The test then runs unchanged on `oarlock-kernel`: one thread
//! runs at a time, the clock jumps ahead when all threads wait, and TCP is simulated. Computation takes no virtual
//! time, so such a test cannot measure speed. A process that it starts is simulated only if it preloads
//! the library of `oarlock-kernel-preload`.
//!
//! ```
//! #[virtual_time::test]
//! fn a_test() {}
//! ```
//!
//! The attribute rejects `#[should_panic]`:
//!
//! ```compile_fail
//! #[virtual_time::test]
//! #[should_panic]
//! fn a_test() {}
//! ```
//!
//! | environment variable | effect |
//! |---|---|
//! | `OARLOCK_SEED` | chooses another order of threads; the default is [`DEFAULT_SEED`] |
//! | `OARLOCK_TIME` | `virtual` (the default), or `real` for real threads, clocks and sockets |
//!
//! The simulated kernel needs Linux with glibc. On other systems all tests run in real time.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod machine;
pub mod process;
#[cfg(test)]
mod tests;

use std::env;
use std::ops::Range;
use std::time::Duration;

pub use oarlock_virtual_time_macros::test;

/// The environment variable that sets the seed.
pub const SEED_VARIABLE: &str = "OARLOCK_SEED";

/// The seed of a test in virtual time, unless [`SEED_VARIABLE`] is set.
pub const DEFAULT_SEED: u64 = 1;

/// The environment variable that chooses between `virtual` and `real` time.
pub const TIME_VARIABLE: &str = "OARLOCK_TIME";

/// The duration of a disk sync in a test that uses the attribute.
const FAST_SYNC: Range<Duration> = Duration::from_micros(100)..Duration::from_millis(1);

/// Whether tests run in virtual time.
pub fn is_enabled() -> bool {
    match env::var(TIME_VARIABLE).as_deref() {
        Ok("virtual") | Err(_) => cfg!(all(target_os = "linux", target_env = "gnu")),
        Ok("real") => false,
        Ok(other) => panic!("{TIME_VARIABLE}={other}: set it to virtual or real"),
    }
}

/// The seed that [`SEED_VARIABLE`] asks for, if it is set.
pub fn requested_seed() -> Option<u64> {
    let text = env::var(SEED_VARIABLE).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{SEED_VARIABLE}={text}: not a number")))
}

/// The code that [`macro@test`] generates calls this function with the body of the test.
#[doc(hidden)]
pub fn run_test(body: impl FnOnce() + Send) {
    let seed = requested_seed().unwrap_or(DEFAULT_SEED);
    if !is_enabled() {
        body();
    } else if process::is_own_process() {
        simulate(seed, FAST_SYNC, body);
    } else {
        // The output is shown if the test fails.
        println!("in virtual time, with {SEED_VARIABLE}={seed}");
        process::run(process::command_for(&process::this_executable()));
    }
}

/// Runs `body` in virtual time, on a disk whose syncs take `sync_time`.
///
/// Virtual time must be [enabled](is_enabled), and the caller must [have its own process](process::is_own_process).
pub fn simulate(seed: u64, sync_time: Range<Duration>, body: impl FnOnce() + Send) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    machine::run(seed, sync_time, body);
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    panic!("virtual time needs Linux with glibc");
}
