//! Finds out whether writes must wait for key eviction in a group that another node leads.
//!
//! The regular heartbeats between nodes are too infrequent to carry this state. So this node polls the group's leader,
//! but only while this node's clients are writing and an eviction policy is set.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::heartbeat::{Heartbeat, Topic};
use oarlock_raft::PeerId;
use oarlock_rpc::{Method, codec};
use parking_lot::Mutex;

use crate::config::GroupId;

/// Asks a node whether its replica of a group is applying back-pressure to writes.
pub(super) const BACK_PRESSURE: Method = Method::urgent("Census.BackPressure");

/// How long a reply is used before the leader is asked again.
pub(super) const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// The cached back-pressure state of one group's leader.
#[derive(Clone, Default)]
pub(super) struct RemotePressure(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    holds_writes: bool,
    asked_at: Option<Instant>,
}

impl RemotePressure {
    /// The time until which writes to `group` must wait, according to the cached reply. If that reply is stale, asks
    /// the `leader` again without blocking.
    pub(super) fn holds_until(
        &self,
        heartbeat: &Arc<Heartbeat>,
        group: GroupId,
        leader: impl FnOnce() -> Option<PeerId>,
    ) -> Option<Instant> {
        let now = Instant::now();
        let mut state = self.0.lock();
        let until = state.holds_writes.then_some(now + ASK_INTERVAL);
        if state.asked_at.is_some_and(|at| now < at + ASK_INTERVAL) {
            return until;
        }
        state.asked_at = Some(now);
        drop(state);

        let shared = Arc::clone(&self.0);
        let hear = move |reply: Option<Vec<u8>>| {
            shared.lock().holds_writes =
                reply.is_some_and(|bytes| codec::decode(&bytes).unwrap_or(false));
        };
        let args = || codec::encode(&group.0).expect("a group is one number");
        let topic = Topic::inquiry(BACK_PRESSURE).with_group(group.0);
        match leader().and_then(|node| heartbeat.others().remove_entry(&node)) {
            Some((node, end)) => heartbeat.ask((node, &*end), topic, args, hear),
            None => hear(None),
        }
        until
    }
}
