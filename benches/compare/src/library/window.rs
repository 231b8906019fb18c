//! Limits the commands in flight of a thread that does not wait for answers, and checks the answers.

use parking_lot::{Condvar, Mutex};

use super::command::Answer;

/// A sliding window of commands in flight.
pub struct Window {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    /// How many more commands may be submitted now.
    room: u64,
    in_flight_max: u64,
    /// The number of the command whose answer must come next.
    next: u64,
    /// The count of applied commands in the latest answer.
    count: u64,
    /// The free capacity that the submitting thread waits for, if it is blocked.
    sleeps_below: Option<u64>,
}

impl Window {
    /// An empty window. The first command has the number `first`.
    pub fn new(in_flight_max: u64, first: u64) -> Self {
        let state =
            State { room: in_flight_max, in_flight_max, next: first, count: 0, sleeps_below: None };
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Waits until there is capacity for `least` commands, then takes all the free capacity.
    pub fn take(&self, least: u64) -> u64 {
        let mut state = self.state.lock();
        while state.room < least {
            state.sleeps_below = Some(least);
            self.changed.wait(&mut state);
        }
        state.sleeps_below = None;
        std::mem::take(&mut state.room)
    }

    /// Waits until everything is answered.
    pub fn drain(&self) {
        let all = self.state.lock().in_flight_max;
        self.take(all);
    }

    /// Checks the results, and releases their capacity.
    ///
    /// # Panics
    /// If an answer is out of order, or its count has not grown.
    pub fn answered(&self, answers: impl IntoIterator<Item = Answer>) {
        let mut state = self.state.lock();
        for answer in answers {
            assert_eq!(answer.number, state.next, "answers come in order");
            assert!(answer.count > state.count, "every command is applied once");
            state.next += 1;
            state.count = answer.count;
            state.room += 1;
        }
        if state.sleeps_below.is_some_and(|least| state.room >= least) {
            state.sleeps_below = None;
            self.changed.notify_all();
        }
    }
}
