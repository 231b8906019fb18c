//! Numbers the rounds of reports, so that another thread can wait for replies to requests that were sent after a given
//! moment.

use std::collections::BTreeMap;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::{Condvar, Mutex};

use crate::schedule::turn::ScheduleState;

/// The number of a round. The default is lower than that of the first round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoundNumber(u64);

/// A round that has ended.
#[derive(Clone, Debug, Default)]
pub struct Round {
    pub number: RoundNumber,
    /// The schedule state of each node that has a backup schedule. It contains only replies to this round's own
    /// requests.
    pub schedule_states: BTreeMap<u64, ScheduleState>,
}

pub struct Rounds {
    state: Mutex<State>,
    ended: Condvar,
    request: Sender<()>,
    requests: Receiver<()>,
}

#[derive(Default)]
struct State {
    last_begun: RoundNumber,
    last_ended: Round,
    is_closed: bool,
}

impl Default for Rounds {
    fn default() -> Self {
        let (request, requests) = bounded(1);
        Self { state: Mutex::default(), ended: Condvar::new(), request, requests }
    }
}

impl Rounds {
    /// Lets the next round begin without waiting for the timer.
    pub fn request(&self) {
        // If the channel is full, that round is requested already.
        _ = self.request.try_send(());
    }

    /// The number of the most recently started round. Every round with a higher number sends its requests after this
    /// call.
    pub fn last_begun(&self) -> RoundNumber {
        self.state.lock().last_begun
    }

    pub fn last_ended(&self) -> Round {
        self.state.lock().last_ended.clone()
    }

    /// Waits until a round with a higher number than `earlier` has ended, and returns the newest one.
    ///
    /// Requests such a round if none has started. Returns `None` if none has ended by `deadline`, or if the node has
    /// stopped.
    pub fn wait_for_later(&self, earlier: RoundNumber, deadline: Instant) -> Option<Round> {
        let mut state = self.state.lock();
        if state.last_begun <= earlier {
            self.request();
        }
        let must_wait = |it: &mut State| it.last_ended.number <= earlier && !it.is_closed;
        self.ended.wait_while_until(&mut state, must_wait, deadline);
        (state.last_ended.number > earlier).then(|| state.last_ended.clone())
    }

    /// A channel that holds a message while a request for a round is pending.
    pub fn requests(&self) -> &Receiver<()> {
        &self.requests
    }

    /// Assigns the next round number. Call this before sending the round's first RPC. The new round satisfies all
    /// pending requests for a round.
    pub fn begin(&self) -> RoundNumber {
        let mut state = self.state.lock();
        self.requests.try_iter().for_each(drop);
        state.last_begun.0 += 1;
        state.last_begun
    }

    pub fn end(&self, round: Round) {
        self.state.lock().last_ended = round;
        self.ended.notify_all();
    }

    /// Signals that there will be no more rounds, and wakes the waiting threads.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.ended.notify_all();
    }
}
