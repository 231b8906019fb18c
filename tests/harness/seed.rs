//! The seed of all random choices in a test: those of the network, of the election time-outs, and
//! of the test itself.
//!
//! The seed does not control how threads are scheduled. So it repeats a test's random numbers, but
//! not the order of its events.

use std::hash::{BuildHasher, Hasher, RandomState};

use oarlock_sync::random::mix;

/// The variable that sets the seed. Without it, each test draws a fresh seed.
pub(crate) const VARIABLE: &str = "OARLOCK_SEED";

/// The seed of the test that begins.
pub(crate) fn of_this_test() -> u64 {
    match std::env::var(VARIABLE) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{VARIABLE}={text}: not a number")),
        Err(_) => RandomState::new().build_hasher().finish(),
    }
}

/// A seed of its own for the `incarnation` of a server; never 0, which means *no seed* to Raft.
pub(crate) fn of_server(seed: u64, server: usize, incarnation: u64) -> u64 {
    mix(seed ^ mix(server as u64 + 1) ^ mix(mix(incarnation + 1))).max(1)
}
