//! The seed of all random choices in a test: those of the network, of the election time-outs, and
//! of the test itself.
//!
//! In virtual time the seed also decides the order of the threads, so it repeats the whole run. In real time it
//! repeats only the random numbers.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::LazyLock;

use oarlock_sync::random::mix;

/// The seed of the test in this process. Under `cargo test`, the parent process passes a seed to
/// each test in virtual time. A process that is given no seed draws a random one, as happens under
/// `oarlock lab run`.
pub(crate) fn for_this_test() -> u64 {
    static SEED: LazyLock<u64> = LazyLock::new(|| {
        virtual_time::requested_seed().unwrap_or_else(|| RandomState::new().build_hasher().finish())
    });
    *SEED
}

/// Derives a separate seed for each start (`incarnation`) of each server. The result is never 0,
/// because Raft treats 0 as *no seed*.
pub(crate) fn for_server(seed: u64, server: usize, incarnation: u64) -> u64 {
    mix(seed ^ mix(server as u64 + 1) ^ mix(mix(incarnation + 1))).max(1)
}
