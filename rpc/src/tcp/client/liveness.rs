//! The failure detector: tells a server that is slow to reach from one that hangs or is cut off.
//!
//! The only evidence of life is a byte that arrives from the server, on either lane. Bytes that leave
//! prove nothing: they may sit in a send buffer or a proxy, and the kernel of a paused process still
//! acknowledges them. A healthy server is therefore made to send bytes whenever a call is open:
//!
//! - If nothing arrives, the dialer sends a *probe*, which a server of any release answers at once.
//! - While a long call arrives, and so delays the probe, the server sends *receipts*.
//!
//! The server is *silent* after [`SILENT_AFTER`] without a byte. That time is counted in ticks of the
//! end's timer, so a process that is paused does not take its own pause for the silence of others.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::SILENT_AFTER;

const SILENT_AFTER_TICKS: u32 = 8;
/// The first tick may follow a byte at once, so only the second shows that the connection is quiet.
const PROBE_AFTER_TICKS: u32 = 2;
pub(crate) const TICK: Duration = SILENT_AFTER.checked_div(SILENT_AFTER_TICKS).unwrap();

/// What both lanes of one end have heard from its server.
#[derive(Default)]
pub(crate) struct Liveness {
    /// The ticks since the last byte, during which the server has owed an answer.
    quiet_ticks: AtomicU32,
    /// `None` while the server owes nothing.
    next_tick: Mutex<Option<Instant>>,
    /// When a long call or reply last made progress.
    transferred_at: Mutex<Option<Instant>>,
}

impl Liveness {
    pub(crate) fn on_bytes(&self) {
        self.quiet_ticks.store(0, Ordering::Relaxed);
    }

    pub(crate) fn on_transfer(&self) {
        *self.transferred_at.lock() = Some(Instant::now());
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.quiet_ticks.load(Ordering::Relaxed) >= SILENT_AFTER_TICKS
    }

    pub(crate) fn is_transferring(&self) -> bool {
        let mut transferred_at = self.transferred_at.lock();
        transferred_at.take_if(|at| at.elapsed() >= SILENT_AFTER);
        transferred_at.is_some()
    }

    /// Counts a tick if one is due, and returns the time of the next one. Only the timer's thread calls this.
    pub(crate) fn tick(
        &self,
        now: Instant,
        has_open_calls: bool,
        send_probe: impl FnOnce(),
    ) -> Option<Instant> {
        let due = *self.next_tick.lock();
        if due.is_some_and(|due| now < due) {
            return due;
        }

        // An unanswered probe is owed too, so the verdict outlasts calls that time out.
        let is_probed = self.quiet_ticks.load(Ordering::Relaxed) >= PROBE_AFTER_TICKS;
        let is_counting = (has_open_calls || is_probed) && !self.is_silent();
        if is_counting && self.quiet_ticks.fetch_add(1, Ordering::Relaxed) + 1 == PROBE_AFTER_TICKS
        {
            send_probe();
        }

        let next = (has_open_calls || is_counting).then_some(now + TICK);
        *self.next_tick.lock() = next;
        next
    }
}
