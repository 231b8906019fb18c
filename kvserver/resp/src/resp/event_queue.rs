//! The queue through which other threads reach an event loop.
//!
//! They queue new connections, answers of the store, and orders to wake or disconnect. The first event
//! that enters an empty queue wakes the event loop's poller.

pub(super) mod poller;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Message};
use oarlock_raft::PeerId;
use oarlock_sync::stages;
use parking_lot::Mutex;

use self::poller::Poller;
use super::Destination;
use super::batch::result_budget::Charge;
use super::stream::ClientStream;
use crate::error::{BatchResult, ExecuteError};

/// A value that is dropped when a wait is over. Its drop must not block.
pub(super) type Hold = Arc<dyn Send + Sync>;

/// The events that have been queued since the event loop last took them.
#[derive(Default)]
pub(super) struct Events {
    /// New connections.
    pub(super) streams: Vec<NewConnection>,
    /// [`EventQueue::take`] leaves these in the queue.
    pub(super) published: Published,
    pub(super) answered: Vec<AnsweredBatch>,
    /// The tokens of connections whose sleeping processors may have something to do.
    pub(super) woken: Vec<u64>,
    /// The tokens of connections to close, once the commands received by now are answered.
    pub(super) to_disconnect: Vec<u64>,
    /// The tokens of the connections that `CLIENT KILL` has matched. Each comes with a guard, which
    /// delays the reply to `CLIENT KILL` until it is dropped.
    pub(super) to_kill: Vec<(u64, Hold)>,
    /// The tokens of subscribers, each with an event that it may want to hear of.
    pub(super) announced: Vec<(u64, SentinelEvent)>,
    /// Set when the port is closing. Connections that remain at this time are dropped.
    pub(super) shutdown_deadline: Option<Instant>,
    /// Set when the port is to close as soon as none of its connections is younger than this.
    pub(super) shutdown_age: Option<Duration>,
}

/// A connection that has been accepted, and that no event loop serves yet.
pub(super) struct NewConnection {
    pub(super) stream: ClientStream,
    pub(super) address_kind: AddressKind,
    /// The earliest time at which it may have entered the kernel's accept queue.
    pub(super) queued_at: Instant,
}

/// The kind of address at which a connection has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressKind {
    /// The client address. It accepts plaintext, and TLS too if the node has a certificate.
    Open,
    /// The client address, which accepts only TLS.
    OnlyTls,
    /// A second address, which accepts only TLS.
    SecondForTls,
    /// The Sentinel address, which accepts the same as the client address.
    Sentinel { requires_tls: bool },
    /// A Unix socket. It never requires TLS, because the mode of its file decides who may connect.
    Unix,
}

impl AddressKind {
    pub(super) fn requires_tls(self) -> bool {
        !matches!(self, Self::Open | Self::Unix | Self::Sentinel { requires_tls: false })
    }

    /// Whether the port's other protocol, which needs TCP, is served at this address.
    pub(super) fn offers_other_protocol(self) -> bool {
        !matches!(self, Self::Unix | Self::Sentinel { .. })
    }

    pub(super) fn is_sentinel(self) -> bool {
        matches!(self, Self::Sentinel { .. })
    }
}

/// What a node announces as a Sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SentinelEvent {
    /// Another master is named.
    Switch { from: PeerId, to: PeerId },
    /// The given node has become able to serve clients. On this event, the Lettuce client
    /// subscribes at the node, and asks for the master again.
    Up(PeerId),
}

/// The messages for an event loop's subscribers.
#[derive(Default)]
pub(super) struct Published {
    /// The messages of each entry.
    pub(super) entries: VecDeque<Arc<[Message]>>,
    /// About how much memory they take. It is in the account of the clients' memory.
    pub(super) bytes: usize,
    /// The part of `bytes` that does not count towards the queue's limit.
    pub(super) exempt_bytes: usize,
    /// Why messages are missing after these, if they are.
    pub(super) gap: Option<&'static str>,
    /// The results of `Store::catch_up` calls that have completed. They are handled after
    /// `entries`, so that a new subscriber does not get the messages that were published before it
    /// subscribed.
    pub(super) caught_up: Vec<CatchUpResult>,
}

/// The result of `Store::catch_up` for one connection.
pub(super) struct CatchUpResult {
    pub(super) token: u64,
    /// The offset in the client's input of the command that waits for it.
    pub(super) offset: u64,
    pub(super) result: Result<(), ExecuteError>,
}

/// The store's result for one request, and the connections whose commands were in that request.
pub(super) struct AnsweredBatch {
    pub(super) kind: RequestKind,
    pub(super) group: Destination,
    pub(super) submitted_at: Instant,
    /// The memory that was reserved for the request's results.
    pub(super) charge: Charge,
    /// Identifies the write in the timings that the feature `stages` records.
    pub(super) write: stages::Answering,
    /// In the order of their operations in the request.
    pub(super) parts: Vec<BatchPart>,
    pub(super) result: BatchResult,
}

/// One connection's part of a request.
pub(super) struct BatchPart {
    pub(super) token: u64,
    /// The number of operations.
    pub(super) ops: usize,
    /// Whether the client is expected to send its next command right after the reply.
    pub(super) next_is_expected: bool,
}

impl AnsweredBatch {
    /// How long the request was in flight.
    pub(super) fn took(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.submitted_at)
    }

    /// The token of each connection, with that connection's answers or its error.
    pub(super) fn answers_by_connection(
        &self,
    ) -> impl Iterator<Item = (u64, Result<&[Answer], &ExecuteError>)> {
        let mut end = 0;
        self.parts.iter().enumerate().map(move |(nth, part)| {
            let positions = end..end + part.ops;
            end = positions.end;
            let result = match &self.result {
                BatchResult::Whole(result) => result.as_ref().map(|answers| &answers[positions]),
                BatchResult::ByClient(results) => results[nth].as_deref(),
            };
            (part.token, result)
        })
    }

    /// The size of the answers; `None` if the request has failed, as a whole or in part.
    pub(super) fn answer_bytes(&self) -> Option<usize> {
        let BatchResult::Whole(Ok(answers)) = &self.result else { return None };
        Some(answers.iter().map(Answer::cost_bytes).sum())
    }

    /// Whether all or part of the request timed out while waiting for a leader.
    pub(super) fn has_timed_out(&self) -> bool {
        let is_time_out = |result: &Result<_, _>| {
            matches!(
                result,
                Err(ExecuteError::NoLeader { .. } | ExecuteError::UnknownResult { .. })
            )
        };
        match &self.result {
            BatchResult::Whole(result) => is_time_out(result),
            BatchResult::ByClient(results) => results.iter().any(is_time_out),
        }
    }
}

/// Reads and writes go in separate requests, so that reads stay out of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Reads,
    Writes,
    /// Commands that did not fit in an earlier request, and commands that must wait for their group
    /// to have a leader.
    ///
    /// They have their own queue so that other commands do not wait behind them. Commands that did
    /// not fit have large results.
    Repeats,
}

/// The events of one event loop, and the poller in which that loop waits.
pub(super) struct EventQueue {
    pub(super) poller: Poller,
    state: Mutex<QueueState>,
}

#[derive(Default)]
struct QueueState {
    events: Events,
    /// Whether an event was queued since the event loop last took them.
    has_events: bool,
    /// Whether the event loop has ended.
    is_closed: bool,
}

impl EventQueue {
    pub(super) fn new(poller: Poller) -> Self {
        Self { poller, state: Mutex::default() }
    }

    /// A number that no other queue has while this one exists.
    pub(super) fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Lets `add` queue an event, and wakes the event loop. If the loop has ended, returns false
    /// without calling `add`.
    pub(super) fn push(&self, add: impl FnOnce(&mut Events)) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return false;
        }
        add(&mut state.events);
        let was_empty = !mem::replace(&mut state.has_events, true);
        drop(state);

        if was_empty {
            self.poller.wake();
        }
        true
    }

    /// Takes the queued events except messages, or returns `None` if nothing was queued.
    pub(super) fn take(&self) -> Option<Events> {
        let mut state = self.state.lock();
        let has_events = mem::take(&mut state.has_events);
        has_events.then(|| {
            let mut events = mem::take(&mut state.events);
            mem::swap(&mut events.published, &mut state.events.published);
            events
        })
    }

    /// Takes the queued messages.
    pub(super) fn take_published(&self) -> Published {
        mem::take(&mut self.state.lock().events.published)
    }

    /// About how much memory the queued messages take.
    pub(super) fn published_bytes(&self) -> usize {
        self.state.lock().events.published.bytes
    }

    /// Rejects all further events. Returns the queued ones, so that the caller drops them outside
    /// the lock.
    pub(super) fn close(&self) -> Events {
        let mut state = self.state.lock();
        state.is_closed = true;
        mem::take(&mut state.events)
    }
}

/// Lets any thread reach a connection: through its event loop's queue, and its token in that loop.
#[derive(Clone)]
pub(super) struct ClientHandle {
    pub(super) events: Arc<EventQueue>,
    pub(super) token: u64,
}

impl ClientHandle {
    /// Lets the connection's processor advance.
    pub(super) fn wake(&self) {
        // If the event loop has ended, so has the connection.
        let _ = self.events.push(|events| events.woken.push(self.token));
    }

    /// Notifies the client of `event`, if it has subscribed to it.
    pub(super) fn announce(&self, event: SentinelEvent) {
        // If the event loop has ended, so has the connection.
        let _ = self.events.push(|events| events.announced.push((self.token, event)));
    }

    /// Closes the connection once the commands received by now are answered.
    pub(super) fn disconnect(&self) {
        // If the event loop has ended, so has the connection.
        let _ = self.events.push(|events| events.to_disconnect.push(self.token));
    }

    /// Closes the connection once its request in flight is answered, and drops `kill` by then.
    pub(super) fn kill(&self, kill: Hold) {
        // If the event loop has ended, so has the connection.
        let _ = self.events.push(|events| events.to_kill.push((self.token, kill)));
    }
}

#[cfg(test)]
mod tests;
