//! The path of one RPC, from the caller to the handler and back.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use serde_json::Value;

use super::fate::CallFaults;
use super::network::{Leg, Network, Request, Server, State};
use super::rpc::{Rpc, message_of};
use crate::codec::decode;
use crate::record::{Fate, Kind};
use crate::rt::current::record;
use crate::rt::monitor::Monitor;
use crate::rt::recorder::Message;
use crate::rt::task::{FOR_REPLY, Wait};
use crate::rt::thread::{enter, spawn_after};
use crate::rt::{now, sleep};

/// While a handler runs, its caller checks at this interval whether the server is still reachable.
const LIVENESS_CHECK: Duration = Duration::from_millis(100);

/// The client side of a connection to one server. Any number of threads may call through it at
/// once.
#[derive(Clone)]
pub struct End {
    network: Arc<Network>,
    id: usize,
}

/// The outcome of dispatching a new call. `Ok` has the request, the server that gets it, and the
/// delays and losses to inject. `Err` means that the call fails, and has the delay until it fails
/// and the reason.
type Dispatch = Result<(Request, Arc<Server>, CallFaults), (Duration, Fate)>;

/// The progress of a call.
enum Stage {
    Travelling,
    Handling,
    Done(Result<Message, Fate>),
}

impl End {
    pub(crate) fn new(network: &Arc<Network>, id: usize) -> Self {
        Self { network: Arc::clone(network), id }
    }

    /// Calls the server, and waits for its reply. `None` means that the request or the reply was
    /// lost, or that the server is unreachable; the handler may or may not have run.
    ///
    /// A call can take seven seconds to fail, so hold no lock meanwhile.
    #[track_caller]
    pub fn call<A: Rpc>(&self, args: &A) -> Option<A::Reply> {
        let reply = self.call_encoded(A::NAME, message_of(args))?;
        Some(decode(&reply.bytes))
    }

    #[track_caller]
    fn call_encoded(&self, method: &'static str, args: Message) -> Option<Message> {
        let wait = Wait::new(FOR_REPLY);
        self.network.run_guard.check_caller(wait);
        let (id, dispatch) = self.dispatch(method, args);

        let stage = Arc::new(Monitor::new(Stage::Travelling));
        let outcome = match dispatch {
            Err((delay, fate)) => {
                stage.wait_until(wait, Some((now() + delay).since_start()), |_| None::<()>);
                Err(fate)
            }
            Ok((request, server, call_faults)) => {
                let in_flight = InFlightCall {
                    end: self.clone(),
                    id,
                    request,
                    server: Arc::clone(&server),
                    call_faults,
                };
                let theirs = Arc::clone(&stage);
                spawn_after(call_faults.request_delay, move || {
                    let outcome = in_flight.run(&theirs);
                    theirs.change(|stage| *stage = Stage::Done(outcome));
                });
                self.await_reply(&stage, &server, wait)
            }
        };

        let fate = outcome.as_ref().map_or_else(|fate| *fate, |_| Fate::Ok);
        record(Kind::Return { id, fate }, None);
        let reply = outcome.ok()?;
        self.network.state.lock().bytes += reply.bytes.len() as u64;
        Some(reply)
    }

    /// Records a new call, and chooses its delays and losses at random. Also returns the call's id.
    fn dispatch(&self, method: &'static str, args: Message) -> (u64, Dispatch) {
        let state = &mut *self.network.state.lock();
        let link = &state.links[self.id];
        let server = state.servers.get(&link.to).filter(|_| state.is_open(self.id)).cloned();
        let request = Request { from: link.from, to: link.to, method, args };
        let id = begin_call(state, &request);
        state.last_requests.insert((request.from, request.to), (id, request.clone()));
        if let Some(overheard) = &mut state.overheard {
            overheard.push(request.clone());
        }

        let Some(server) = server else {
            return (
                id,
                Err((state.faults.draw_unreachable(&mut state.random), Fate::Unreachable)),
            );
        };
        let call_faults = state.faults.draw_call_faults(&mut state.random);
        if call_faults.loses_request {
            return (id, Err((call_faults.request_delay, Fate::RequestLost)));
        }
        (id, Ok((request, server, call_faults)))
    }

    fn await_reply(
        &self,
        stage: &Monitor<Stage>,
        server: &Server,
        wait: Wait,
    ) -> Result<Message, Fate> {
        let done = |stage: &mut Stage| match stage {
            Stage::Done(outcome) => Some(outcome.clone()),
            Stage::Travelling | Stage::Handling => None,
        };
        loop {
            let next_check = (now() + LIVENESS_CHECK).since_start();
            if let Some(outcome) = stage.wait_until(wait, Some(next_check), done) {
                return outcome;
            }
            if stage.peek(|stage| matches!(stage, Stage::Handling)) && !self.reaches(server) {
                return Err(Fate::Unreachable);
            }
        }
    }

    fn reaches(&self, server: &Server) -> bool {
        self.network.state.lock().is_open(self.id) && !server.process.is_crashed()
    }
}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("End")
    }
}

/// Carries a request to its server, and the reply back.
struct InFlightCall {
    end: End,
    id: u64,
    request: Request,
    server: Arc<Server>,
    call_faults: CallFaults,
}

impl InFlightCall {
    fn run(&self, stage: &Monitor<Stage>) -> Result<Message, Fate> {
        let Request { from, to, .. } = self.request;
        self.end.network.pass((from, to, Leg::Request), self.id);
        stage.peek(|stage| *stage = Stage::Handling);
        let reply = handle(&self.server, self.id, &self.request);
        let reply = reply.filter(|_| self.end.reaches(&self.server)).ok_or(Fate::Unreachable)?;

        stage.peek(|stage| *stage = Stage::Travelling);
        sleep(self.call_faults.reply_delay);
        self.end.network.pass((from, to, Leg::Reply), self.id);
        if self.call_faults.loses_reply { Err(Fate::ReplyLost) } else { Ok(reply) }
    }
}

/// Counts and records a new call, and returns its id.
fn begin_call(state: &mut State, request: &Request) -> u64 {
    let Request { from, to, method, ref args } = *request;
    let bytes = args.bytes.len();
    state.calls += 1;
    state.bytes += bytes as u64;
    let id = state.calls;
    record(
        Kind::Call { id, from, to, method: method.to_owned(), bytes, args: Value::Null },
        Some(args),
    );
    id
}

/// Runs the handler; `None` if the server crashes first.
fn handle(server: &Server, id: u64, request: &Request) -> Option<Message> {
    let reply = enter(&server.process, || {
        server.requests.fetch_add(1, SeqCst);
        record(Kind::Deliver { id }, None);
        server.handlers.handle(request.method, &request.args.bytes)
    })?;
    server.process.has_replied.store(true, SeqCst);
    record(Kind::Reply { id, bytes: reply.bytes.len(), reply: Value::Null }, Some(&reply));
    Some(reply)
}

/// Delivers a duplicate of `request`, even if the link is disabled. The reply is discarded.
pub(crate) fn deliver_again(network: &Network, request: Request) {
    let state = &mut *network.state.lock();
    let Some(server) = state.servers.get(&request.to).cloned() else { return };
    let id = begin_call(state, &request);
    let delay = state.faults.draw_call_faults(&mut state.random).request_delay;
    spawn_after(delay, move || drop(handle(&server, id, &request)));
}
