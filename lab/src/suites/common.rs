//! What several suites share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::rt;

/// The time that the labs allow for an election. Most of their pauses are multiples of it.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Paces the clients in virtual time. All clients start their calls at a common tick, the *beat*.
/// Its period is this duration times the number of clients.
///
/// Pacing is needed because a call takes almost no virtual time, but still costs processor time.
/// With this value, a test makes about as many calls as it does with the course's own solution.
const BEAT_PER_CLIENT: Duration = Duration::from_millis(15);

/// In virtual time, waits for the next *beat*, the periodic tick at which all `clients` clients
/// start a call. Returns the beat's sequence number.
pub(super) fn await_beat(clients: usize) -> usize {
    let period = (BEAT_PER_CLIENT * clients as u32).as_micros();
    let now = rt::now().since_start().as_micros();
    if rt::is_virtual() {
        rt::sleep(Duration::from_micros((period - now % period) as u64));
    }
    (now / period + 1) as usize
}

/// Returns `in_virtual_time` or `in_real_time`, depending on the test's clock. In real time, the
/// tests use the course's parameters. In virtual time they make fewer calls, because a call takes
/// almost no virtual time but still costs processor time.
pub(super) fn by_time<T>(in_virtual_time: T, in_real_time: T) -> T {
    if rt::is_virtual() { in_virtual_time } else { in_real_time }
}

/// Pauses a loop of calls in virtual time. In real time it needs no pause.
pub(super) fn pause_in_virtual_time(pause: Duration) {
    if rt::is_virtual() {
        rt::sleep(pause);
    }
}

/// Sets the clients' stop flag when it is dropped. Without it, a test that panics would hang,
/// because a thread scope waits for its client threads.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
