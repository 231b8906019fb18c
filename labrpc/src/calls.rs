//! The table of calls in flight. Each call moves through up to three stages: its request travels to the server, the
//! server handles it, and its reply travels back.
//!
//! The network's delivery thread owns this table. Every call has exactly one deadline, at which [`Calls::next_due`]
//! advances it to its next stage. The methods take the current time as an argument, and never block or run a handler,
//! so they can be tested without threads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oarlock_rpc_core::Completion;

use crate::fate::Fate;
use crate::message::{CallId, NewCall, Request};
use crate::state::State;
use crate::topology::{EndId, Incarnation, Topology};

/// The interval of the *liveness check*. While a server is handling a call, the network checks this often that the
/// caller is still connected to that server, and fails the call otherwise.
const LIVENESS_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Work for the delivery thread, to be done without the network's lock.
#[must_use]
pub(crate) enum Action {
    /// Give the request to its server's handler.
    Handle(CallId, Request),
    /// Give the caller its reply, or `None` if the call has failed.
    Complete(Completion, Option<Vec<u8>>),
}

/// All calls that have started and are not yet completed.
#[derive(Default)]
pub(crate) struct Calls {
    in_flight: BTreeMap<CallId, InFlight>,
    /// One entry for each call. Calls with equal deadlines are served in the order of their start.
    deadlines: BTreeSet<(Instant, CallId)>,
}

struct InFlight {
    end: EndId,
    done: Completion,
    stage: Stage,
    deadline: Instant,
}

enum Stage {
    /// The request reaches the server at the deadline.
    ToServer(Request),
    /// The server works on the call. The deadline is the next liveness check.
    AtServer(AtServer),
    /// The reply reaches the caller at the deadline.
    ToCaller(Vec<u8>),
    /// The call fails at the deadline.
    Failing,
}

/// A call that its server has received. The reply is sent only after two events, in either order: the handler has
/// returned, and the service has filled or dropped the call's `Completion`.
struct AtServer {
    server: Incarnation,
    fate: Fate,
    has_returned: bool,
    slot: Slot,
}

enum Slot {
    /// The service still has the reply slot.
    Open,
    /// The service has filled the slot with a reply, or has dropped it.
    Used(Option<Vec<u8>>),
}

impl Calls {
    /// Adds a call that has just started.
    pub(crate) fn add(&mut self, call: NewCall) {
        let NewCall { id, end, done, request, arrival } = call;
        let stage = request.map_or(Stage::Failing, Stage::ToServer);
        self.insert(id, InFlight { end, done, stage, deadline: arrival });
    }

    /// Notes that the service has filled the call's reply slot, or has dropped it.
    pub(crate) fn on_reply(
        &mut self,
        id: CallId,
        reply: Option<Vec<u8>>,
        topology: &Topology,
        now: Instant,
    ) {
        self.update_at_server(id, topology, now, |call| call.slot = Slot::Used(reply));
    }

    /// Notes that the call's handler has returned.
    pub(crate) fn on_handler_returned(&mut self, id: CallId, topology: &Topology, now: Instant) {
        self.update_at_server(id, topology, now, |call| call.has_returned = true);
    }

    /// The earliest deadline, or `None` if no call is in flight.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    /// Advances the calls whose deadlines have passed, and stops at the first one that needs an action.
    pub(crate) fn next_due(&mut self, state: &mut State, now: Instant) -> Option<Action> {
        loop {
            let &(_, id) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
            let mut call = self.remove(id).expect("every deadline belongs to a call");

            match call.stage {
                Stage::ToServer(request) => {
                    request.server.count_request();
                    call.stage = Stage::AtServer(AtServer {
                        server: request.server.incarnation,
                        fate: request.fate,
                        has_returned: false,
                        slot: Slot::Open,
                    });
                    call.deadline = now + LIVENESS_CHECK_INTERVAL;
                    self.insert(id, call);
                    return Some(Action::Handle(id, request));
                }
                Stage::AtServer(AtServer { server, .. })
                    if state.topology.reaches(call.end, server) =>
                {
                    call.deadline += LIVENESS_CHECK_INTERVAL;
                    self.insert(id, call);
                }
                Stage::ToCaller(reply) => {
                    state.total_bytes += reply.len() as u64;
                    return Some(Action::Complete(call.done, Some(reply)));
                }
                Stage::AtServer(_) | Stage::Failing => {
                    return Some(Action::Complete(call.done, None));
                }
            }
        }
    }

    /// Fails all calls, because the network shuts down.
    pub(crate) fn fail_all(self) {
        for call in self.in_flight.into_values() {
            call.done.complete(None);
        }
    }

    /// Applies `update` to a call that is at its server, and sends the reply if it is now ready.
    fn update_at_server(
        &mut self,
        id: CallId,
        topology: &Topology,
        now: Instant,
        update: impl FnOnce(&mut AtServer),
    ) {
        // The call may be gone. It is failed and removed when its caller is disconnected from the server, although its
        // handler keeps running.
        let Some(mut call) = self.remove(id) else { return };
        let Stage::AtServer(at_server) = &mut call.stage else {
            unreachable!("a server answers {id:?}, which is not at a server");
        };
        update(at_server);

        if at_server.has_returned
            && let Slot::Used(reply) = &mut at_server.slot
        {
            let fate = at_server.fate;
            let is_lost = fate.drop_reply || !topology.reaches(call.end, at_server.server);
            (call.stage, call.deadline) = match reply.take() {
                Some(reply) if !is_lost => {
                    (Stage::ToCaller(reply), now + fate.hold_reply.unwrap_or_default())
                }
                _ => (Stage::Failing, now),
            };
        }
        self.insert(id, call);
    }

    fn insert(&mut self, id: CallId, call: InFlight) {
        self.deadlines.insert((call.deadline, id));
        self.in_flight.insert(id, call);
    }

    fn remove(&mut self, id: CallId) -> Option<InFlight> {
        let call = self.in_flight.remove(&id)?;
        self.deadlines.remove(&(call.deadline, id));
        Some(call)
    }
}

#[cfg(test)]
mod tests;
