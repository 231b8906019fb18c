//! Keeps writes out of the log while a turn of their group is under way.
//!
//! A write gets its time when it enters the log. Behind a long command that time would be old when the write is
//! answered: two clients could be told in the same moment that they have one lock, which has expired in between. So
//! a write waits in front of the log.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::service::messages::QueuedCall;

/// The gate of one group.
#[derive(Default)]
pub(crate) struct Gate {
    /// `None` while the gate is open. No other lock is taken under this one.
    closure: Mutex<Option<Closure>>,
}

struct Closure {
    since: Instant,
    /// In the order of their arrival.
    writes: Vec<QueuedCall>,
}

impl Gate {
    /// Gives `write` back unless the gate is closed.
    pub(crate) fn pass(&self, write: QueuedCall) -> Option<QueuedCall> {
        let mut closure = self.closure.lock();
        let Some(closure) = closure.as_mut() else { return Some(write) };
        closure.writes.push(write);
        None
    }

    /// Only the holder of the group's turn may call this.
    pub(crate) fn close(&self) {
        self.closure.lock().get_or_insert(Closure { since: Instant::now(), writes: Vec::new() });
    }

    /// Returns the writes that have waited.
    pub(crate) fn open(&self) -> Vec<QueuedCall> {
        self.closure.lock().take().map(|closure| closure.writes).unwrap_or_default()
    }

    pub(crate) fn closed_for(&self) -> Duration {
        self.closure.lock().as_ref().map_or(Duration::ZERO, |closure| closure.since.elapsed())
    }
}
