//! Gives ids to this process's requests: the client's half of the
//! [sessions](crate::table).
//!
//! A request id consists of the process's client id and a sequence number. The id is *open* until its request has
//! received a reply or has been abandoned. Each request also carries `acked_below`, the lowest open sequence number, so
//! that the server can discard the results of earlier requests.
//!
//! The open sequence numbers never span more than [`WINDOW`]. The client therefore never needs more stored results than
//! the session table keeps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use oarlock_raft::Index;
use parking_lot::{Condvar, Mutex};

use crate::table::ClientId;

/// The maximum span of open sequence numbers, from the lowest to the highest. It must be less than
/// [`crate::Limits::answers_per_session`].
pub const WINDOW: u64 = 1024;

/// Gives out request ids.
pub struct RequestIds {
    /// Lock order: a thread that needs both this mutex and the mutex of `PendingRequests` locks the one of
    /// `PendingRequests` first.
    state: Mutex<State>,
    /// Signals that the window may have space. Notified when an id is closed, or a new session begins.
    closed: Condvar,
}

struct State {
    client: ClientId,
    /// Whether the `born` index of `client` has been set. See [`RequestIds::begin`].
    has_begun: bool,
    /// The next sequence number.
    next: u64,
    /// The sequence numbers of the requests that are neither answered nor abandoned.
    open: BTreeSet<u64>,
}

impl State {
    /// A new session, in which no request has been sent.
    fn new(born: Index, has_begun: bool) -> Self {
        Self { client: ClientId::random(born), has_begun, next: 1, open: BTreeSet::new() }
    }

    fn acked_below(&self) -> u64 {
        self.open.first().copied().unwrap_or(self.next)
    }

    fn is_full(&self) -> bool {
        self.next - self.acked_below() >= WINDOW
    }
}

impl Default for RequestIds {
    fn default() -> Self {
        Self { state: Mutex::new(State::new(0, false)), closed: Condvar::new() }
    }
}

impl RequestIds {
    /// Begins the session, unless it has begun. Must be called before the first id is opened.
    ///
    /// `applied` must return the latest log index that the node has applied, which becomes the `born` index of the
    /// client id. If that index were too low, the session table could mistake this new client for one whose session it
    /// has evicted.
    pub fn begin(&self, applied: impl FnOnce() -> Index) {
        if self.state.lock().has_begun {
            return;
        }

        // `applied` takes other locks, so it runs outside this one.
        let born = applied();
        let mut state = self.state.lock();
        if !state.has_begun {
            *state = State::new(born, true);
        }
    }

    /// The next request id, which is open until it is dropped. Returns `None` if the window is
    /// full.
    pub fn open(self: &Arc<Self>) -> Option<RequestId> {
        self.open_in(&mut self.state.lock())
    }

    /// Like [`open`](Self::open), but waits until `deadline` for room in the window.
    pub fn open_until(self: &Arc<Self>, deadline: Instant) -> Option<RequestId> {
        let mut state = self.state.lock();
        loop {
            let opened = self.open_in(&mut state);
            if opened.is_some() || self.closed.wait_until(&mut state, deadline).timed_out() {
                return opened;
            }
        }
    }

    fn open_in(self: &Arc<Self>, state: &mut State) -> Option<RequestId> {
        if state.is_full() {
            return None;
        }
        let seq = state.next;
        state.next += 1;
        state.open.insert(seq);
        Some(RequestId { ids: Arc::clone(self), client: state.client, seq })
    }

    /// Whether the window is full, so that no id can be opened until the lowest open one is closed.
    pub fn is_full(&self) -> bool {
        self.state.lock().is_full()
    }
}

/// An open request id. Dropping it closes it.
pub struct RequestId {
    ids: Arc<RequestIds>,
    pub client: ClientId,
    pub seq: u64,
}

impl RequestId {
    /// The lowest sequence number that this id's session may still send. If that session has
    /// expired, returns 0, which acknowledges nothing.
    pub fn acked_below(&self) -> u64 {
        let state = self.ids.state.lock();
        if state.client == self.client { state.acked_below() } else { 0 }
    }

    /// Closes this id after the store has reported that its session was evicted. Also begins a new session, whose
    /// client id has the log index `born`, unless another request has already begun one. Other ids that are still open
    /// continue to belong to the old session.
    pub fn expire(self, born: Index) {
        let mut state = self.ids.state.lock();
        if state.client == self.client {
            *state = State::new(born, true);
            drop(state);
            self.ids.closed.notify_all();
        }
    }
}

impl Drop for RequestId {
    fn drop(&mut self) {
        let mut state = self.ids.state.lock();
        if state.client == self.client {
            let was_open = state.open.remove(&self.seq);
            assert!(was_open, "seq {} is closed twice", self.seq);
            drop(state);
            self.ids.closed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests;
