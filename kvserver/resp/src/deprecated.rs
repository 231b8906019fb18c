//! Public names of earlier releases that this crate no longer uses itself. They keep working.
#![expect(deprecated, reason = "these are the deprecated names themselves")]

use std::collections::VecDeque;
use std::sync::Arc;

use oarlock_keyspace::{Answers, Op};
use parking_lot::Mutex;

use crate::error::{Done, ExecuteError};

/// A queue of requests to a store, which are executed one at a time.
#[deprecated(note = "give operations that belong together to one `execute_with`")]
pub trait Line: Send {
    /// Executes `ops` after all requests that were queued earlier. `done` gets the result.
    fn execute_with(&mut self, ops: Vec<Op>, done: Done);
}

/// A queue of requests that are executed in order: each is sent once the previous one is answered.
#[deprecated(note = "give operations that belong together to one `execute_with`")]
pub struct RequestLine(Arc<Queue>);

struct Queue {
    send: Box<dyn Fn(Vec<Op>, Done) + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<(Vec<Op>, Done)>,
    /// Whether a request is in flight.
    is_busy: bool,
    /// Whether a thread is in [`Queue::send_next`]. A request may be answered before `send`
    /// returns, and its callback must then not recurse into that method.
    is_sending: bool,
}

impl RequestLine {
    /// A queue that executes its requests by calling `send`.
    #[doc(hidden)]
    pub fn new(send: impl Fn(Vec<Op>, Done) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Queue { send: Box::new(send), state: Mutex::default() }))
    }

    /// Executes `ops` after all requests that were queued earlier. `done` gets the result, and must
    /// not block.
    pub fn execute_with(
        &mut self,
        ops: Vec<Op>,
        done: impl FnOnce(Result<Answers, ExecuteError>) + Send + 'static,
    ) {
        self.0.state.lock().waiting.push_back((ops, Box::new(done)));
        self.0.send_next();
    }
}

impl Line for RequestLine {
    fn execute_with(&mut self, ops: Vec<Op>, done: Done) {
        Self::execute_with(self, ops, done);
    }
}

impl Queue {
    /// Sends the next request, unless one is in flight.
    fn send_next(self: &Arc<Self>) {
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
                queue.send_next();
            };
            (self.send)(ops, Box::new(answered));
            state = self.state.lock();
        }
        state.is_sending = false;
    }
}
