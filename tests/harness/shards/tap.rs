//! Sits between a controller and the groups, to hold its calls back or to repeat them later.

use std::sync::Arc;

use oarlock_rpc::{Completion, End, Method};
use oarlock_shards::Connect;
use parking_lot::Mutex;

#[derive(Clone)]
struct Call {
    end: Arc<dyn End>,
    method: Method,
    args: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct Tap(Mutex<State>);

#[derive(Default)]
struct State {
    /// All calls so far, oldest first.
    calls: Vec<Call>,
    /// Requests of at least this many bytes are held back.
    hold_from: Option<usize>,
    held: Vec<(Call, Completion)>,
    /// Keeps the controller's ends in the network when the controller is gone.
    connect: Option<Connect>,
}

impl Tap {
    /// Like `connect`, but the ends go through this tap.
    pub(super) fn around(self: &Arc<Self>, connect: Connect) -> Connect {
        self.0.lock().connect = Some(Arc::clone(&connect));
        let tap = Arc::clone(self);
        Arc::new(move |group, server| {
            Some(Arc::new(TappedEnd { end: connect(group, server)?, tap: Arc::clone(&tap) }))
        })
    }

    /// Holds back the requests of at least `bytes` bytes from now on. Those held so far go on.
    pub(crate) fn hold_from(&self, bytes: Option<usize>) {
        let mut state = self.0.lock();
        state.hold_from = bytes;
        let held = std::mem::take(&mut state.held);
        drop(state);
        for (call, done) in held {
            call.end.start(call.method, call.args, done);
        }
    }

    pub(crate) fn is_holding(&self) -> bool {
        !self.0.lock().held.is_empty()
    }

    /// Makes all calls so far again, one after the other.
    pub(crate) fn repeat_all(&self) {
        let calls = self.0.lock().calls.clone();
        log::debug!(target: "TEST", "{} calls of an old controller arrive", calls.len());
        for call in calls {
            call.end.call(call.method, call.args).wait();
        }
    }
}

struct TappedEnd {
    end: Arc<dyn End>,
    tap: Arc<Tap>,
}

impl End for TappedEnd {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let call = Call { end: Arc::clone(&self.end), method, args };
        let mut state = self.tap.0.lock();
        state.calls.push(call.clone());
        if state.hold_from.is_some_and(|bytes| call.args.len() >= bytes) {
            return state.held.push((call, done));
        }
        drop(state);
        self.end.start(method, call.args, done);
    }
}
