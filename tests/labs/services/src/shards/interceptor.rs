//! Intercepts the requests from clients to servers, so that a test can capture them, deliver them
//! again later, and hold back those of controllers.

use std::sync::Arc;

use oarlock_lab::harness::Overheard;
use oarlock_labrpc::Network;
use oarlock_rpc::{Completion, End, Method};
use oarlock_shards::{Connect, GroupId};
use parking_lot::Mutex;

use crate::client_ends::ClientEnds;

/// A sender of requests, with its number in the network.
#[derive(Clone, Copy)]
pub(super) enum Party {
    Clerk(usize),
    Controller(usize),
}

pub(crate) struct Interceptor {
    /// The ends through which captured requests are delivered again. The ends of the original
    /// senders cannot be used, because they may have been dropped.
    repeater: Arc<ClientEnds>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The requests captured so far; `None` unless a scene is capturing them.
    overheard: Option<Vec<Overheard>>,
    /// Controllers' requests of at least this many bytes are held back.
    hold_from: Option<usize>,
    held: Vec<HeldCall>,
}

struct HeldCall {
    end: Arc<dyn End>,
    method: Method,
    args: Vec<u8>,
    done: Completion,
}

impl Interceptor {
    pub(super) fn new(network: &Network) -> Arc<Self> {
        Arc::new(Self { repeater: ClientEnds::new(network), state: Mutex::default() })
    }

    /// Returns the function with which the client `from` connects to servers. The function creates
    /// each end in `ends`, and routes its requests through this interceptor.
    pub(super) fn connect(self: &Arc<Self>, from: Party, ends: Arc<ClientEnds>) -> Connect {
        let interceptor = Arc::clone(self);
        Arc::new(move |_, name| {
            let to = name.strip_prefix('S').and_then(|number| number.parse().ok());
            let to = to.unwrap_or_else(|| panic!("no server has the name {name:?}"));
            Some(Arc::new(InterceptedEnd {
                end: ends.end_to(to),
                from,
                to,
                interceptor: Arc::clone(&interceptor),
            }))
        })
    }

    /// Runs `meanwhile`, and returns all requests that were sent in that time, oldest first.
    pub(super) fn overhear(&self, meanwhile: impl FnOnce()) -> Vec<Overheard> {
        self.state.lock().overheard = Some(Vec::new());
        meanwhile();
        self.state.lock().overheard.take().unwrap_or_default()
    }

    /// Holds back controllers' requests of at least `bytes` bytes from now on. Requests that were
    /// held so far are released.
    pub(crate) fn hold_from(&self, bytes: Option<usize>) {
        let mut state = self.state.lock();
        state.hold_from = bytes;
        let held = std::mem::take(&mut state.held);
        drop(state);
        for HeldCall { end, method, args, done } in held {
            end.start(method, args, done);
        }
    }

    pub(crate) fn is_holding(&self) -> bool {
        !self.state.lock().held.is_empty()
    }
}

/// The end that `connect` makes to a server of the root.
pub(super) fn end_to(connect: &Connect, server: usize) -> Arc<dyn End> {
    connect(GroupId(0), &format!("S{server}")).expect("the interceptor reaches every server")
}

struct InterceptedEnd {
    end: Arc<dyn End>,
    from: Party,
    to: usize,
    interceptor: Arc<Interceptor>,
}

impl InterceptedEnd {
    /// Captures a request so that a test can deliver it again. Each repeated delivery waits for the
    /// reply, so that several requests arrive in order.
    fn repeatable(&self, method: Method, args: Vec<u8>) -> Overheard {
        let (Party::Clerk(from) | Party::Controller(from)) = self.from;
        let repeater = Arc::clone(&self.interceptor.repeater);
        let deliver = move |to| drop(repeater.end_to(to).call(method, args.clone()).wait());
        Overheard { from, to: self.to, deliver: Arc::new(deliver) }
    }
}

impl End for InterceptedEnd {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let mut state = self.interceptor.state.lock();
        if let Some(overheard) = &mut state.overheard {
            overheard.push(self.repeatable(method, args.clone()));
        }

        let is_large = state.hold_from.is_some_and(|bytes| args.len() >= bytes);
        if is_large && matches!(self.from, Party::Controller(_)) {
            return state.held.push(HeldCall { end: Arc::clone(&self.end), method, args, done });
        }
        drop(state);
        self.end.start(method, args, done);
    }
}
