//! Keeps writes out of the log while a turn of their group is under way.
//!
//! A write gets its time when it enters the log. Behind a long command that time would be old when the write is
//! answered: two clients could be told in the same moment that they have one lock, which has expired in between. So
//! a write waits in front of the log. So does the next turn, if it is given early because this one takes so long.
//!
//! After a turn that has paused expiry, the gate *rests*: it lets writes pass, but no turn until the pause is over.

use std::mem;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::lane::Turn;
use crate::service::messages::QueuedCall;

/// A request that has its turn.
pub(crate) type TurnCall = (QueuedCall, Turn);

/// The gate of one group.
#[derive(Default)]
pub(crate) struct Gate {
    /// No other lock is taken under this one.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    position: Position,
    /// The requests that wait, each kind in the order of their arrival.
    writes: Vec<QueuedCall>,
    turns: Vec<TurnCall>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    #[default]
    Open,
    ClosedSince(Instant),
    Resting,
}

impl Gate {
    /// Gives `write` back unless the gate is closed.
    pub(crate) fn pass(&self, write: QueuedCall) -> Option<QueuedCall> {
        let mut state = self.state.lock();
        let Position::ClosedSince(_) = state.position else { return Some(write) };
        state.writes.push(write);
        None
    }

    /// Gives `turn` back if the gate is open, and closes the gate behind it.
    pub(crate) fn pass_and_close(&self, turn: TurnCall) -> Option<TurnCall> {
        let mut state = self.state.lock();
        if state.position == Position::Open {
            state.position = Position::ClosedSince(Instant::now());
            return Some(turn);
        }
        state.turns.push(turn);
        None
    }

    pub(crate) fn closed_for(&self) -> Duration {
        match self.state.lock().position {
            Position::ClosedSince(since) => since.elapsed(),
            Position::Open | Position::Resting => Duration::ZERO,
        }
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.state.lock().position == Position::Resting
    }

    /// Ends the present turn, and returns the writes that have waited.
    pub(crate) fn begin_rest(&self) -> Vec<QueuedCall> {
        let mut state = self.state.lock();
        state.position = Position::Resting;
        mem::take(&mut state.writes)
    }

    /// Opens the gate if it rests, and returns the turns that have waited.
    pub(crate) fn end_rest(&self) -> Vec<TurnCall> {
        let mut state = self.state.lock();
        if state.position != Position::Resting {
            return Vec::new();
        }
        state.position = Position::Open;
        mem::take(&mut state.turns)
    }

    pub(crate) fn take_turns(&self) -> Vec<TurnCall> {
        mem::take(&mut self.state.lock().turns)
    }
}
