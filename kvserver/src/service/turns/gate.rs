//! Keeps writes out of the log while a turn of their group is under way.
//!
//! A write gets its time when it enters the log. Behind a long command that time would be old when the write is
//! answered: two clients could be told in the same moment that they have one lock, which has expired in between. So
//! a write waits in front of the log. So does the next turn, if it is given early because this one takes so long.

use parking_lot::Mutex;

use super::lane::Turn;
use crate::service::messages::QueuedCall;

/// The gate of one group. It is closed during a turn.
#[derive(Default)]
pub(crate) struct Gate {
    /// Present while the gate is closed. No other lock is taken under this one.
    held: Mutex<Option<Held>>,
}

/// The requests that wait at the gate, each kind in the order of their arrival.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) writes: Vec<QueuedCall>,
    pub(crate) turns: Vec<(QueuedCall, Turn)>,
}

impl Gate {
    /// Gives `write` back if the gate is open.
    pub(crate) fn pass(&self, write: QueuedCall) -> Option<QueuedCall> {
        let Some(held) = &mut *self.held.lock() else { return Some(write) };
        held.writes.push(write);
        None
    }

    /// Gives `turn` back if the gate is open, and closes the gate behind it.
    pub(crate) fn pass_and_close(&self, turn: (QueuedCall, Turn)) -> Option<(QueuedCall, Turn)> {
        let mut held = self.held.lock();
        let Some(held) = &mut *held else {
            *held = Some(Held::default());
            return Some(turn);
        };
        held.turns.push(turn);
        None
    }

    pub(crate) fn open(&self) -> Held {
        self.held.lock().take().unwrap_or_default()
    }
}
