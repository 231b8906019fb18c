//! The pause of this node's clients that `CLIENT PAUSE` has asked for.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

#[derive(Default)]
pub(in crate::resp) struct Pause {
    span: Mutex<Option<Span>>,
    /// Whether there is a `span`. It saves each command the lock and the clock.
    is_set: AtomicBool,
}

#[derive(Clone, Copy)]
struct Span {
    end: Instant,
    /// Until when reads are paused too. It is never later than `end`.
    reads_end: Option<Instant>,
}

impl Pause {
    /// Starts a pause. One that is already in progress is never shortened or relaxed, and a pause of writes does
    /// not extend the time for which reads are paused.
    pub(super) fn begin(&self, time: Duration, holds_reads: bool) {
        let mut span = self.span.lock();
        let requested_end = oarlock_sync::deadline_in(time);
        let end = span.map_or(requested_end, |old| old.end.max(requested_end));
        let reads_end = if holds_reads { Some(end) } else { span.and_then(|old| old.reads_end) };
        *span = Some(Span { end, reads_end });
        self.is_set.store(true, Ordering::Release);
    }

    pub(super) fn end(&self) {
        *self.span.lock() = None;
    }

    /// Until when a command waits, which `writes` or not.
    pub(in crate::resp) fn holds_until(&self, writes: impl FnOnce() -> bool) -> Option<Instant> {
        if !self.is_set.load(Ordering::Acquire) {
            return None;
        }
        let mut span = self.span.lock();
        let now = Instant::now();
        span.take_if(|it| it.end <= now);
        self.is_set.store(span.is_some(), Ordering::Release);
        let Span { end, reads_end } = (*span)?;
        if writes() { Some(end) } else { reads_end.filter(|reads_end| now < *reads_end) }
    }
}
