//! Public names of earlier releases that are no longer used here. They keep working.
#![expect(deprecated, reason = "these are the deprecated names themselves")]

use std::collections::VecDeque;
use std::sync::Arc;

use oarlock_keyspace::{Answers, Op};
use parking_lot::Mutex;

use crate::error::{Done, ExecuteError};

/// The types of `sessions` under their earlier path.
pub mod session {
    pub use crate::sessions::table::{Limits, Refused};
}

/// Requests to a store that are executed one at a time.
#[deprecated(note = "give operations that belong together to one `execute_with`")]
pub trait Line: Send {
    /// Executes `ops` behind everything that was given here before. `done` gets the result.
    fn execute_with(&mut self, ops: Vec<Op>, done: Done);
}

/// Requests that are executed in the order in which they come: each is sent once the one before it is answered.
#[deprecated(note = "give operations that belong together to one `execute_with`")]
pub struct RequestLine(Arc<Queue>);

struct Queue {
    send: Box<dyn Fn(Vec<Op>, Done) + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<(Vec<Op>, Done)>,
    /// Whether a request is under way.
    is_busy: bool,
    /// Whether a thread is in [`Queue::go_on`]. An answer that comes there at once must not call it again.
    is_sending: bool,
}

impl RequestLine {
    /// Requests that `send` executes.
    pub(crate) fn new(send: impl Fn(Vec<Op>, Done) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Queue { send: Box::new(send), state: Mutex::default() }))
    }

    /// Executes `ops` behind everything that was given here before. `done` gets the result, and must not wait.
    pub fn execute_with(
        &mut self,
        ops: Vec<Op>,
        done: impl FnOnce(Result<Answers, ExecuteError>) + Send + 'static,
    ) {
        self.0.state.lock().waiting.push_back((ops, Box::new(done)));
        self.0.go_on();
    }
}

impl Line for RequestLine {
    fn execute_with(&mut self, ops: Vec<Op>, done: Done) {
        Self::execute_with(self, ops, done);
    }
}

impl Queue {
    /// Sends the next request, unless one is under way.
    fn go_on(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.is_sending {
            return;
        }
        state.is_sending = true;
        while !state.is_busy
            && let Some((ops, done)) = state.waiting.pop_front()
        {
            state.is_busy = true;
            drop(state);
            let queue = Arc::clone(self);
            let answered = move |result| {
                done(result);
                queue.state.lock().is_busy = false;
                queue.go_on();
            };
            (self.send)(ops, Box::new(answered));
            state = self.state.lock();
        }
        state.is_sending = false;
    }
}
