//! Gives out the turns of one node. A turn ends when it is dropped, and the thread that drops it begins the next one.

use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;

use super::queue::{Begun, Handover, Queue};

/// Long commands get one of this many cores. The others are for short commands, Raft and clients.
const CORES_PER_LANE: usize = 2;

/// A request for a turn. It gets the turn, or `None` if it is refused, and must not block.
pub(crate) type Claim = Box<dyn FnOnce(Option<Turn>) + Send>;

/// The lanes of one node. All its groups share them.
pub(crate) struct Lanes(Vec<Arc<Lane>>);

impl Default for Lanes {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        Self((0..(cores / CORES_PER_LANE).max(1)).map(|_| Arc::default()).collect())
    }
}

impl Lanes {
    /// Queues a claim for a turn of `group`. It may get its turn or its refusal at once.
    pub(crate) fn ask(&self, group: u64, claim: Claim) {
        let lane = self.lane_of(group);
        let handover = lane.queue.lock().arrive(claim, group, Instant::now());
        lane.hand_over(handover);
    }

    /// Begins a turn in the lane of `group` if the present ones have held it up for long enough. Call it several times
    /// a second.
    pub(crate) fn tend(&self, group: u64) {
        let lane = self.lane_of(group);
        let begun = lane.queue.lock().begin_next(Instant::now());
        lane.hand_over(Handover { begun, refused: Vec::new() });
    }

    /// A group always uses the same lane, so it has one turn at a time.
    fn lane_of(&self, group: u64) -> &Arc<Lane> {
        &self.0[group as usize % self.0.len()]
    }
}

/// The queue of the groups whose turns use the same cores.
#[derive(Default)]
struct Lane {
    /// No other lock is taken under this one.
    queue: Mutex<Queue<Claim>>,
}

impl Lane {
    /// A deposed leader drops each turn at once, so this is a loop and no recursion.
    fn hand_over(self: &Arc<Self>, mut handover: Handover<Claim>) {
        loop {
            handover.refused.into_iter().for_each(|claim| claim(None));
            let Some(Begun { group, request: claim }) = handover.begun else { return };

            let running =
                Arc::new(Running { lane: Arc::clone(self), group, is_wasted: false.into() });
            claim(Some(Turn(Some(Arc::clone(&running)))));
            let Some(running) = Arc::into_inner(running) else { return };
            handover = running.end();
        }
    }
}

/// A turn that has begun. The claim and [`Lane::hand_over`] share it, and the last of them ends it.
struct Running {
    lane: Arc<Lane>,
    group: u64,
    is_wasted: AtomicBool,
}

impl Running {
    fn end(&self) -> Handover<Claim> {
        let is_wasted = self.is_wasted.load(Ordering::Relaxed);
        self.lane.queue.lock().end(self.group, is_wasted, Instant::now())
    }
}

/// The right to execute one long request. Drop it under no lock.
pub(crate) struct Turn(Option<Arc<Running>>);

impl Turn {
    /// Notes that a limit has ended the turn's command.
    pub(crate) fn set_wasted(&self) {
        if let Some(running) = &self.0 {
            running.is_wasted.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(running) = self.0.take().and_then(Arc::into_inner) {
            running.lane.hand_over(running.end());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Receiver};

    use super::*;

    fn ask(lanes: &Lanes) -> Receiver<Option<Turn>> {
        let (sender, receiver) = mpsc::channel();
        lanes.ask(1, Box::new(move |turn| _ = sender.send(turn)));
        receiver
    }

    #[test]
    fn a_turn_passes_on_when_it_is_dropped_and_also_past_claims_that_drop_it_at_once() {
        let lanes = Lanes::default();
        let first = ask(&lanes).try_recv().unwrap().unwrap();
        (0..150).for_each(|_| drop(ask(&lanes)));
        let last = ask(&lanes);
        assert!(last.try_recv().is_err());

        drop(first);
        assert!(last.try_recv().unwrap().is_some());
    }
}
