//! What several suites share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The time that the labs allow for an election. Most of their pauses are multiples of it.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops the clients if the test panics, because a thread scope waits for its threads.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
