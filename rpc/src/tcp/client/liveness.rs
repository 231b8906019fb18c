//! The failure detector, which distinguishes a server behind a slow link from one that hangs or is unreachable.
//!
//! Only bytes that arrive from the server, on either of the two connections to it, count as evidence that it is alive.
//! Sent bytes prove nothing: they may sit in a send buffer or a proxy, and the kernel of a paused process still
//! acknowledges them.
//!
//! A long request delays the calls behind it, so the server may have nothing to reply to for a while. While it receives
//! such a request, it therefore sends empty frames that report progress (*receipts*). So as long as a call is
//! outstanding that needs no time to execute, a healthy server keeps sending bytes, however slow the link is.
//!
//! The detector has no timer and sends nothing. The code that uses it sends its own periodic heartbeat calls, and calls
//! `check_silence` at each heartbeat interval.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::SILENT_AFTER;

/// The minimum number of checks without a received byte before the server counts as unresponsive. Elapsed time alone is
/// not enough: after this process has been paused, it would mistake its own pause for a failure of the server.
const CHECKS_MIN: u32 = 8;

/// The failure detector's state, which both lanes of an end share.
#[derive(Default)]
pub(crate) struct Liveness {
    /// Whether a byte has arrived since the last check.
    has_heard: AtomicBool,
    /// The time of the last check, and for how long the server had been quiet by then.
    last_check: Mutex<Option<(Instant, Duration)>>,
    /// When a long call or reply last made progress.
    transferred_at: Mutex<Option<Instant>>,
}

impl Liveness {
    pub(crate) fn on_bytes(&self) {
        self.has_heard.store(true, Ordering::Relaxed);
    }

    pub(crate) fn on_transfer(&self) {
        *self.transferred_at.lock() = Some(Instant::now());
    }

    /// The time until which a long request or reply counts as being in progress. Further progress extends it. `None` if
    /// no such transfer is in progress.
    pub(crate) fn transfer_deadline(&self) -> Option<Instant> {
        let deadline = (*self.transferred_at.lock())? + SILENT_AFTER;
        (Instant::now() < deadline).then_some(deadline)
    }

    /// See [`TcpEnd::check_silence`](super::TcpEnd::check_silence).
    pub(crate) fn check_silence(&self, owes_answer: bool) -> bool {
        let now = Instant::now();
        let has_heard = self.has_heard.swap(false, Ordering::Relaxed);
        let mut last_check = self.last_check.lock();
        let quiet_for = match *last_check {
            Some((checked_at, quiet_for)) if owes_answer && !has_heard => {
                quiet_for + now.duration_since(checked_at).min(SILENT_AFTER / CHECKS_MIN)
            }
            _ => Duration::ZERO,
        };
        *last_check = Some((now, quiet_for));
        quiet_for >= SILENT_AFTER
    }
}
