//! Finds out whether writes must wait for the eviction in a group of which this node has no replica.
//!
//! The node asks the group's leader, and only while its clients write under a policy. The regular reports are too rare.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_rpc::{Completion, End, Method, codec};
use parking_lot::Mutex;

use crate::config::GroupId;

/// Asks a node whether its replica of a group lets writes wait.
pub(super) const BACK_PRESSURE: Method = Method::urgent("Census.BackPressure");

/// An answer is renewed after this time.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// What the leader of one group has said.
#[derive(Clone, Default)]
pub(super) struct RemotePressure(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    holds_writes: bool,
    answered_at: Option<Instant>,
    is_asking: bool,
}

impl RemotePressure {
    /// Until when writes to `group` wait, by the last answer. Asks the `leader` again if that answer is old.
    pub(super) fn holds_until(
        &self,
        group: GroupId,
        leader: impl FnOnce() -> Option<Arc<dyn End>>,
    ) -> Option<Instant> {
        let now = Instant::now();
        let mut state = self.0.lock();
        let until = state.holds_writes.then_some(now + ASK_INTERVAL);
        if state.is_asking || state.answered_at.is_some_and(|at| now < at + ASK_INTERVAL) {
            return until;
        }
        state.is_asking = true;
        drop(state);

        let shared = Arc::clone(&self.0);
        let on_reply = move |reply: Option<Vec<u8>>| {
            let holds_writes = reply.is_some_and(|bytes| codec::decode(&bytes).unwrap_or(false));
            *shared.lock() =
                State { holds_writes, answered_at: Some(Instant::now()), is_asking: false };
        };
        match leader().zip(codec::encode(&group.0).ok()) {
            Some((end, args)) => end.start_inquiry(BACK_PRESSURE, args, Completion::new(on_reply)),
            None => on_reply(None),
        }
        until
    }
}
