//! The suites of the distributed-systems labs (MIT 6.824, spring 2022, and the tests that later
//! years added), on Oarlock's crates.
//!
//! `cargo test 2a` runs one part, `cargo test --test labs` all of them, one test at a time. Each
//! test's first line names the Go test it follows, number by number. With `-- --nocapture` each
//! prints the labs' line of figures: seconds, peers, RPCs, bytes, committed entries.
//!
//! | environment variable | effect |
//! |---|---|
//! | `OARLOCK_SEED` | repeats the random choices of a test, which prints its seed |
//! | `OARLOCK_TRACE` | prints events as they happen: `VOTE,LEAD`, or `all` |
//! | `OARLOCK_PERSISTER` | `disk` (unless said otherwise) or `memory` |
//! | `OARLOCK_CHECK_SECONDS` | how long the linearizability check of a test may take (1) |
//! | `OARLOCK_CHECK_STRICT` | `1`: a check that runs out of time fails the test |
//! | `OARLOCK_RAFT` | what 2A to 2D test: `oarlock` (unless said otherwise), `toy`, or [your own](rafts) |
//! | `OARLOCK_MAPREDUCE` | what lab 1's checks test: `oarlock`, or [your own](mapreduce) |

#[path = "../harness/mod.rs"]
mod harness;
mod kv_3a;
mod kv_3b;
mod kv_scenario;
mod mapreduce;
mod mapreduce_1;
mod raft_2a;
mod raft_2b;
mod raft_2c;
mod raft_2d;
mod rafts;
mod rsm_4a;
mod shards;
mod versioned;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// The time that the labs allow for an election. Most of their pauses are multiples of it.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

fn sleep(pause: Duration) {
    thread::sleep(pause);
}

/// Stops the clients if the test panics, because a thread scope waits for its threads.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
