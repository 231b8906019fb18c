//! The seed of all random choices in a test: those of the network, of the election time-outs, and
//! of the test itself.
//!
//! In virtual time the seed also decides the order of the threads, so it repeats the whole run. In real time it
//! repeats only the random numbers.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::LazyLock;

use oarlock_sync::random::mix;

/// The seed of the test in this process. `cargo test` sets one for tests in virtual time. A process without one, such
/// as each run of `oarlock lab run`, draws a fresh seed.
pub(crate) fn for_this_test() -> u64 {
    static SEED: LazyLock<u64> = LazyLock::new(|| {
        virtual_time::requested_seed().unwrap_or_else(|| RandomState::new().build_hasher().finish())
    });
    *SEED
}

/// A seed of its own for the `incarnation` of a server; never 0, which means *no seed* to Raft.
pub(crate) fn for_server(seed: u64, server: usize, incarnation: u64) -> u64 {
    mix(seed ^ mix(server as u64 + 1) ^ mix(mix(incarnation + 1))).max(1)
}
