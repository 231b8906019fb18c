//! Gives out one turn at a time. A turn ends when it is dropped, and the thread that drops it begins
//! the next one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::queue::{Arrival, Handover, Queue};

/// A turn is taken away after this time, because the node that has it may hang.
const TURN_MAX: Duration = Duration::from_secs(5);

/// The right to execute one long request. Drop it under no lock.
pub(crate) type Turn = Box<dyn Send>;

/// A request for a turn. It gets the turn, or `None` if it is refused, and must not block.
pub(crate) type Claim = Box<dyn FnOnce(Option<Turn>) + Send>;

/// The queue of the groups that share their turns.
#[derive(Default)]
pub(super) struct Lane {
    /// No other lock is taken under this one.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: Queue<Claim>,
    /// How many turns have ended.
    ended: u64,
}

impl Lane {
    /// Queues a claim, which may get its turn or its refusal at once.
    pub(super) fn ask(self: &Arc<Self>, claim: Claim, now: Instant) {
        let state = self.state.lock();
        let overdue = state.queue.turn_takes(now).is_some_and(|time| time > TURN_MAX);
        let present = state.ended;
        drop(state);
        if overdue {
            self.begin(self.end(present, now));
        }

        let mut state = self.state.lock();
        let arrival = state.queue.arrive(claim, now);
        let number = state.ended;
        drop(state);
        match arrival {
            Arrival::Begins(claim) => self.begin(Some((number, claim))),
            Arrival::Waits => {}
            Arrival::Refused(claim) => claim(None),
        }
    }

    /// Ends the turn with this number, unless it was taken away. Returns the next number and claim.
    fn end(&self, number: u64, now: Instant) -> Option<(u64, Claim)> {
        let mut state = self.state.lock();
        if state.ended != number {
            return None;
        }
        state.ended += 1;
        let Handover { next, refused } = state.queue.end(now);
        drop(state);

        for claim in refused {
            claim(None);
        }
        next.map(|claim| (number + 1, claim))
    }

    /// Gives a claim its turn. A deposed leader drops each turn at once, so this is a loop and no
    /// recursion.
    fn begin(self: &Arc<Self>, mut next: Option<(u64, Claim)>) {
        while let Some((number, claim)) = next {
            let running = Arc::new(Running { lane: Arc::clone(self), number });
            claim(Some(Box::new(Given(Some(Arc::clone(&running))))));
            next = Arc::into_inner(running).and_then(|_| self.end(number, Instant::now()));
        }
    }
}

/// A turn that has begun. The claim and [`Lane::begin`] share it, and the last of them ends it.
struct Running {
    lane: Arc<Lane>,
    number: u64,
}

/// The claim's share of a turn.
struct Given(Option<Arc<Running>>);

impl Drop for Given {
    fn drop(&mut self) {
        if let Some(Running { lane, number }) = self.0.take().and_then(Arc::into_inner) {
            lane.begin(lane.end(number, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Receiver};

    use super::*;

    fn ask(lane: &Arc<Lane>, now: Instant) -> Receiver<Option<Turn>> {
        let (sender, receiver) = mpsc::channel();
        lane.ask(Box::new(move |turn| _ = sender.send(turn)), now);
        receiver
    }

    #[test]
    fn a_turn_passes_on_when_it_is_dropped_and_also_past_claims_that_drop_it_at_once() {
        let lane = Arc::default();
        let first = ask(&lane, Instant::now()).try_recv().unwrap().unwrap();
        (0..150).for_each(|_| drop(ask(&lane, Instant::now())));
        let last = ask(&lane, Instant::now());
        assert!(last.try_recv().is_err());

        drop(first);
        assert!(last.try_recv().unwrap().is_some());
    }

    #[test]
    fn a_turn_that_lasts_too_long_is_taken_away_and_its_late_end_changes_nothing() {
        let lane = Arc::default();
        let start = Instant::now();
        let stuck = ask(&lane, start).try_recv().unwrap().unwrap();
        let behind_stuck = ask(&lane, start);

        let later = start + 2 * TURN_MAX;
        let _present = ask(&lane, later).try_recv().unwrap().unwrap();
        assert!(behind_stuck.try_recv().unwrap().is_none());

        let waiting = ask(&lane, later);
        drop(stuck);
        assert!(waiting.try_recv().is_err());
    }
}
