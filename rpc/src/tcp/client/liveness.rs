//! The failure detector: tells a server that is slow to reach from one that hangs or is cut off.
//!
//! The only evidence of life is a byte that arrives from the server, on either lane. Bytes that leave
//! prove nothing: they may sit in a send buffer or a proxy, and the kernel of a paused process still
//! acknowledges them. While a long call arrives, and delays the calls behind it, the server sends *receipts*.
//! So a healthy server that owes an immediate answer always sends bytes, however slow the link is.
//!
//! The detector has no timer and sends nothing. Its caller has a heartbeat, and asks for the verdict at each beat.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::SILENT_AFTER;

/// A silence lasts for at least this many checks, so a process does not take its own pause for the silence of others.
const CHECKS_MIN: u32 = 8;

/// What both lanes of one end have heard from its server.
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

    /// When the present transfer counts as over unless it makes more progress. `None` if there is no transfer.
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
