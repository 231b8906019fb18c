//! The requests that wait for a turn, in the order of their arrival.
//!
//! A request that would wait too long for its turn is refused before the log. So no backlog outlasts
//! the clients that caused it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A request does not get its turn after it has waited this long.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A request stays in the queue only if the next turn is likely to end within this time of its arrival.
/// The refusal must reach the client before its request times out, by default after 2 s.
const REFUSAL_DEADLINE: Duration = Duration::from_millis(1500);

/// No more requests than this can get their turn within [`WAIT_MAX`], since each is a long one.
pub(super) const WAITING_MAX: usize = 200;

/// The requests that wait for a turn. This type reads no clock, and takes no lock.
pub(super) struct Queue<R> {
    /// When the present turn began; `None` if no request has the turn.
    began: Option<Instant>,
    /// Oldest first, each with the time of its arrival.
    waiting: VecDeque<(Instant, R)>,
}

/// What becomes of a request that asks for a turn.
#[derive(Debug, PartialEq)]
pub(super) enum Arrival<R> {
    /// It has the turn. The caller executes it, and then calls [`Queue::end`].
    Begins(R),
    Waits,
    Refused(R),
}

/// What the end of a turn decides.
#[derive(Debug, PartialEq)]
pub(super) struct Handover<R> {
    /// The request that has the turn now. The caller executes it, and then calls [`Queue::end`].
    pub(super) next: Option<R>,
    pub(super) refused: Vec<R>,
}

impl<R> Default for Queue<R> {
    fn default() -> Self {
        Self { began: None, waiting: VecDeque::new() }
    }
}

impl<R> Queue<R> {
    /// Takes a request that asks for a turn.
    pub(super) fn arrive(&mut self, request: R, now: Instant) -> Arrival<R> {
        match self.began {
            None => {
                self.began = Some(now);
                Arrival::Begins(request)
            }
            Some(_) if self.waiting.len() >= WAITING_MAX => Arrival::Refused(request),
            Some(_) => {
                self.waiting.push_back((now, request));
                Arrival::Waits
            }
        }
    }

    /// Ends the present turn, and gives the next one to the oldest request that may still have it.
    pub(super) fn end(&mut self, now: Instant) -> Handover<R> {
        let took = self.turn_takes(now).unwrap_or_default();
        let mut refused = self.take_older_than(WAIT_MAX, now);

        let next = self.waiting.pop_front().map(|(_, request)| request);
        self.began = next.is_some().then_some(now);

        // The others can be refused only when the next turn ends, which may take as long as this one.
        refused.extend(self.take_older_than(REFUSAL_DEADLINE.saturating_sub(took), now));
        Handover { next, refused }
    }

    /// How long the present turn has taken so far, if there is one.
    pub(super) fn turn_takes(&self, now: Instant) -> Option<Duration> {
        self.began.map(|began| now - began)
    }

    fn take_older_than(&mut self, age: Duration, now: Instant) -> Vec<R> {
        let count = self.waiting.iter().take_while(|(since, _)| now - *since > age).count();
        self.waiting.drain(..count).map(|(_, request)| request).collect()
    }
}

#[cfg(test)]
mod tests;
