//! What several suites share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::rt;

/// The time that the labs allow for an election. Most of their pauses are multiples of it.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// In virtual time a call takes almost no simulated time, but as much processor time as ever. So
/// the clients are paced: they all start their calls at a common tick, the *beat*, whose period is
/// this duration times the number of clients. That gives about as many calls as the course's own
/// solution makes.
const BEAT_PER_CLIENT: Duration = Duration::from_millis(15);

/// In virtual time, waits for the next beat for this number of `clients`. Returns the beat's
/// sequence number.
pub(super) fn await_beat(clients: usize) -> usize {
    let period = (BEAT_PER_CLIENT * clients as u32).as_micros();
    let now = rt::now().since_start().as_micros();
    if rt::is_virtual() {
        rt::sleep(Duration::from_micros((period - now % period) as u64));
    }
    (now / period + 1) as usize
}

/// Returns `in_virtual_time` or `in_real_time`, depending on the test's clock. Real time uses the
/// course's numbers. In virtual time a call takes almost no simulated time, but as much processor
/// time as ever, so tests make fewer calls.
pub(super) fn by_time<T>(in_virtual_time: T, in_real_time: T) -> T {
    if rt::is_virtual() { in_virtual_time } else { in_real_time }
}

/// Pauses a loop of calls in virtual time. In real time it needs no pause.
pub(super) fn pause_in_virtual_time(pause: Duration) {
    if rt::is_virtual() {
        rt::sleep(pause);
    }
}

/// Stops the clients if the test panics, because a thread scope waits for its threads.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
