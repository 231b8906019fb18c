//! Delays the reply to `CLIENT KILL` until the killed clients can no longer write.
//!
//! A killed client's remaining commands are discarded, but its request in flight cannot be
//! cancelled, so the reply waits for that request.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::resp::event_queue::Hold;

/// The reply waits no longer than this. Only long commands keep a request in flight for so long.
pub(in crate::resp) const KILL_WAIT_MAX: Duration = Duration::from_secs(10);

/// The kills of this node's clients that have not taken their full effect.
#[derive(Default)]
pub(in crate::resp) struct Kills(Mutex<State>);

#[derive(Default)]
struct State {
    under_way: usize,
    holds: Vec<Hold>,
}

impl Kills {
    /// Registers a kill as in progress, until the returned guard is dropped. The killed client's
    /// connection keeps the guard while it has a request in flight.
    pub(in crate::resp) fn begin(self: &Arc<Self>) -> Hold {
        self.0.lock().under_way += 1;
        let kills = Arc::clone(self);
        hold(move || kills.end())
    }

    fn end(&self) {
        let mut state = self.0.lock();
        state.under_way -= 1;
        let holds =
            if state.under_way == 0 { std::mem::take(&mut state.holds) } else { Vec::new() };
        drop(state);
        drop(holds);
    }

    /// Keeps `hold` until no kill is under way.
    pub(in crate::resp) fn await_all(&self, hold: Hold) {
        let mut state = self.0.lock();
        if state.under_way > 0 {
            state.holds.push(hold);
        }
    }
}

/// A [`Hold`] whose drop calls `then`.
pub(in crate::resp) fn hold(then: impl FnOnce() + Send + 'static) -> Hold {
    struct OnDrop<F: FnOnce()>(Mutex<Option<F>>);

    impl<F: FnOnce()> Drop for OnDrop<F> {
        fn drop(&mut self) {
            self.0.get_mut().take().into_iter().for_each(|then| then());
        }
    }

    Arc::new(OnDrop(Mutex::new(Some(then))))
}
