//! Gives out one turn at a time for each node. A turn ends when it is dropped, and the thread that drops it begins
//! the next one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::hosts::Hosts;
use super::queue::{Arrival, Begun, Handover, Queue, TurnNumber};

/// A turn is taken away after this time, because the node that has it may hang.
const TURN_MAX: Duration = Duration::from_secs(5);

/// The right to execute one long request. Drop it under no lock.
pub(crate) type Turn = Box<dyn Send>;

/// A request for a turn. It gets the turn, or `None` if it is refused, and must not block.
pub(crate) type Claim = Box<dyn FnOnce(Option<Turn>) + Send>;

/// The queue of the groups whose turns use the same cores, on any node that they have in common.
#[derive(Default)]
pub(super) struct Lane {
    /// No other lock is taken under this one.
    queue: Mutex<Queue<Claim>>,
}

impl Lane {
    /// Queues a claim for a turn on the nodes `hosts`. It may get its turn or its refusal at once.
    pub(super) fn ask(self: &Arc<Self>, claim: Claim, hosts: Hosts, now: Instant) {
        let overdue = self.queue.lock().longer_than(TURN_MAX, now);
        for number in overdue {
            self.begin(self.end(number, now));
        }

        let arrival = self.queue.lock().arrive(claim, hosts, now);
        match arrival {
            Arrival::Begins(begun) => self.begin(vec![begun]),
            Arrival::Waits => {}
            Arrival::Refused(claim) => claim(None),
        }
    }

    /// Ends the turn with this number, unless it was taken away. Returns the claims that are next.
    fn end(&self, number: TurnNumber, now: Instant) -> Vec<Begun<Claim>> {
        let Handover { begun, refused } = self.queue.lock().end(number, now);
        for claim in refused {
            claim(None);
        }
        begun
    }

    /// Gives claims their turns. A deposed leader drops each turn at once, so this is a loop and no
    /// recursion.
    fn begin(self: &Arc<Self>, begun: Vec<Begun<Claim>>) {
        let mut due = VecDeque::from(begun);
        while let Some(Begun { number, request: claim }) = due.pop_front() {
            let running = Arc::new(Running { lane: Arc::clone(self), number });
            claim(Some(Box::new(Given(Some(Arc::clone(&running))))));
            if Arc::into_inner(running).is_some() {
                due.extend(self.end(number, Instant::now()));
            }
        }
    }
}

/// A turn that has begun. The claim and [`Lane::begin`] share it, and the last of them ends it.
struct Running {
    lane: Arc<Lane>,
    number: TurnNumber,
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
        lane.ask(Box::new(move |turn| _ = sender.send(turn)), Hosts::All, now);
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
