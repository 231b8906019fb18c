//! The state of the network: its ends, servers, counters, and the messages that are held back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use super::fate::{Faults, LATENCY_MICROS};
use super::rpc::Handlers;
use crate::raw_mutex::RawMutex;
use crate::record::Kind;
use crate::rt::current::record;
use crate::rt::monitor::Monitor;
use crate::rt::recorder::Message;
use crate::rt::task::{Process, Wait};
use crate::rt::{is_virtual, sleep};

/// The time between two messages that are released together, so that they arrive in order.
const RELEASE_GAP: Duration = Duration::from_millis(2);

/// The request of a call, or its reply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Leg {
    Request,
    Reply,
}

/// Identifies the messages in one direction between a caller and a server. The fields are the
/// caller, the server, and whether the requests or the replies are meant.
pub(crate) type Flow = (usize, usize, Leg);

/// Given a caller and a server, returns whether calls between them fail even on an enabled end.
type Barrier = Box<dyn Fn(usize, usize) -> bool + Send>;

/// A request as it was sent.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) method: &'static str,
    pub(super) args: Message,
}

impl Request {
    /// The arguments, as the record has them.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        (self.args.to_json)(&self.args.bytes)
    }

    /// The same request, for the server `to`.
    pub(crate) fn redirected(&self, to: usize) -> Self {
        Self { to, ..self.clone() }
    }
}

/// One incarnation of a server.
pub(super) struct Server {
    pub(super) process: Arc<Process>,
    pub(super) handlers: Handlers,
    pub(super) requests: AtomicU64,
}

pub(super) struct Link {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) is_enabled: bool,
}

/// The network of one run.
pub(crate) struct Network {
    pub(super) state: RawMutex<State>,
    /// Exists only to detect calls from threads that `rt` has not spawned. A `Monitor` remembers
    /// the run that created it, and fails that run if a foreign thread uses it.
    pub(super) run_guard: Monitor<()>,
}

pub(super) struct State {
    pub(super) random: fastrand::Rng,
    pub(super) faults: Faults,
    /// The links of all ends that were ever made, by the end's id.
    pub(super) links: Vec<Link>,
    pub(super) servers: BTreeMap<usize, Arc<Server>>,
    pub(super) calls: u64,
    pub(super) bytes: u64,
    /// The last request that each caller has sent to each server, with its call id, whether it
    /// arrived or not.
    pub(super) last_requests: BTreeMap<(usize, usize), (u64, Request)>,
    /// The requests captured so far, while [`Network::overhear`] runs.
    pub(super) overheard: Option<Vec<Request>>,
    barrier: Option<Barrier>,
    holding: BTreeSet<Flow>,
    /// The held messages, oldest first, each with the flag that releases it.
    held: Vec<(Flow, Arc<Monitor<bool>>)>,
}

impl State {
    /// Whether the calls through `end` get to its server.
    pub(super) fn is_open(&self, end: usize) -> bool {
        let Link { from, to, is_enabled } = self.links[end];
        is_enabled && !self.barrier.as_ref().is_some_and(|is_barred| is_barred(from, to))
    }
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        let latency_micros = if is_virtual() { LATENCY_MICROS } else { 0..=0 };
        let state = RawMutex::new(State {
            random: fastrand::Rng::with_seed(seed),
            faults: Faults {
                latency_micros,
                reliable: true,
                long_delays: false,
                long_reordering: false,
            },
            links: Vec::new(),
            servers: BTreeMap::new(),
            calls: 0,
            bytes: 0,
            last_requests: BTreeMap::new(),
            overheard: None,
            barrier: None,
            holding: BTreeSet::new(),
            held: Vec::new(),
        });
        Self { state, run_guard: Monitor::new(()) }
    }

    pub(crate) fn change_faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.state.lock().faults);
    }

    /// Makes an end, which is disabled, and returns its id.
    pub(crate) fn make_end(&self, from: usize, to: usize) -> usize {
        let links = &mut self.state.lock().links;
        links.push(Link { from, to, is_enabled: false });
        links.len() - 1
    }

    pub(crate) fn enable(&self, end: usize, is_enabled: bool) {
        self.state.lock().links[end].is_enabled = is_enabled;
    }

    pub(crate) fn add_server(&self, process: Arc<Process>, handlers: Handlers) {
        let name = process.server;
        let server = Arc::new(Server { process, handlers, requests: AtomicU64::new(0) });
        let _replaced = self.state.lock().servers.insert(name, server);
    }

    pub(crate) fn delete_server(&self, name: usize) {
        // The server is dropped without the lock, because its destructor may make a call.
        let _deleted = self.state.lock().servers.remove(&name);
    }

    /// The process of a server that is up.
    pub(crate) fn process(&self, name: usize) -> Option<Arc<Process>> {
        self.state.lock().servers.get(&name).map(|server| Arc::clone(&server.process))
    }

    /// The number of requests that a server has received since it last started.
    pub(crate) fn requests_to(&self, name: usize) -> u64 {
        self.state.lock().servers.get(&name).map_or(0, |server| server.requests.load(SeqCst))
    }

    /// The number of all calls, and the bytes of their requests and of the replies that arrived.
    pub(crate) fn totals(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.calls, state.bytes)
    }

    /// The id and the request of the last call from `from` to `to`.
    pub(crate) fn last_request(&self, from: usize, to: usize) -> Option<(u64, Request)> {
        self.state.lock().last_requests.get(&(from, to)).cloned()
    }

    /// Runs `meanwhile`, and returns all requests that were sent in that time, oldest first.
    pub(crate) fn overhear(&self, meanwhile: impl FnOnce()) -> Vec<Request> {
        self.state.lock().overheard = Some(Vec::new());
        meanwhile();
        self.state.lock().overheard.take().unwrap_or_default()
    }

    /// Runs `meanwhile`. During that time, a call fails if `is_barred` returns `true` for its
    /// caller and its server.
    pub(crate) fn bar(
        &self,
        is_barred: impl Fn(usize, usize) -> bool + Send + 'static,
        meanwhile: impl FnOnce(),
    ) {
        self.state.lock().barrier = Some(Box::new(is_barred));
        meanwhile();
        self.state.lock().barrier = None;
    }

    /// Sets whether new messages of `flow` are held back. Messages that are already held stay held.
    pub(crate) fn set_holding(&self, flow: Flow, is_holding: bool) {
        let holding = &mut self.state.lock().holding;
        _ = if is_holding { holding.insert(flow) } else { holding.remove(&flow) };
    }

    /// Stops holding back new messages. Messages that are already held stay held.
    pub(crate) fn stop_holding(&self) {
        self.state.lock().holding.clear();
    }

    /// Whether a message is held.
    pub(crate) fn has_held(&self) -> bool {
        !self.state.lock().held.is_empty()
    }

    /// Lets the held messages of the chosen flows arrive, oldest first.
    pub(crate) fn release(&self, is_chosen: impl Fn(Flow) -> bool) {
        let chosen: Vec<_> =
            self.state.lock().held.extract_if(.., |(flow, _)| is_chosen(*flow)).collect();
        for (_, is_released) in chosen {
            is_released.change(|is_released| *is_released = true);
            sleep(RELEASE_GAP);
        }
    }

    /// If the messages of `flow` are being held back, blocks the thread of call `id` until the test
    /// releases its message.
    pub(super) fn pass(&self, flow: Flow, id: u64) {
        let mut state = self.state.lock();
        if !state.holding.contains(&flow) {
            return;
        }
        let is_released = Arc::new(Monitor::new(false));
        state.held.push((flow, Arc::clone(&is_released)));
        drop(state);
        record(Kind::Hold { id }, None);
        is_released.wait(Wait::new("holds a message"), |is_released| is_released.then_some(()));
    }
}
