//! Sends a gateway's cluster-wide commands to one node, and retries them after a failure. All of these calls are safe
//! to repeat.
//!
//! The node that executes these commands is called the gateway's *coordinator*. It is normally the leader of group 1,
//! the Raft group that holds the cluster's metadata. While that leader does not serve the gateway, another node is
//! used. Each retry chooses the coordinator again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use oarlock_keyspace::users::PasswordHash;
use oarlock_kvserver::ExecuteError;
use oarlock_kvserver::heartbeat::BEAT;
use oarlock_rpc::{Completion, End as _, Method, codec};
use parking_lot::Mutex;

use super::messages::CHECK_PASSWORD;
use super::nodes::Nodes;

/// The callback for the reply. It must not block.
pub(super) type OnReply = Box<dyn FnOnce(Result<Vec<u8>, ExecuteError>) + Send>;

pub(super) struct CoordinatorCalls {
    nodes: Arc<Nodes>,
    /// A failed call is retried until this long after its first attempt. The time that an attempt spends behind a long
    /// transfer does not count, because a slow link is not an outage.
    timeout: Duration,
    /// The number of regular heartbeats at which a long transfer to or from the coordinator was in progress.
    transfer_beats: AtomicU32,
    /// The calls that wait for their next attempt; `None` once the gateway has stopped.
    failed: Mutex<Option<Vec<CoordinatorCall>>>,
}

struct CoordinatorCall {
    method: Method,
    args: Vec<u8>,
    deadline: Instant,
    done: OnReply,
}

impl CoordinatorCalls {
    pub(super) fn new(nodes: Arc<Nodes>, timeout: Duration) -> Arc<Self> {
        let failed = Mutex::new(Some(Vec::new()));
        Arc::new(Self { nodes, timeout, transfer_beats: AtomicU32::new(0), failed })
    }

    pub(super) fn call(self: &Arc<Self>, method: Method, args: Vec<u8>, done: OnReply) {
        self.attempt(CoordinatorCall {
            method,
            args,
            deadline: Instant::now() + self.timeout,
            done,
        });
    }

    /// Asks once whether `password` is valid for the gateway's user. `done` gets `None` if the call fails.
    pub(super) fn check_password(
        &self,
        password: PasswordHash,
        done: impl FnOnce(Option<bool>) + Send + 'static,
    ) {
        let Some(coordinator) = self.nodes.coordinator() else { return done(None) };
        let done = Completion::new(move |reply| done(reply.and_then(|it| codec::decode(&it).ok())));
        coordinator.start(CHECK_PASSWORD, password.to_string().into_bytes(), done);
    }

    /// Called at each regular heartbeat while group 1 has a leader. Without a leader the calls time out as usual,
    /// however busy the link is.
    pub(super) fn note_transfer(&self) {
        if self.nodes.coordinator().is_some_and(|end| end.is_transferring()) {
            self.transfer_beats.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn has_failed_calls(&self) -> bool {
        self.failed.lock().as_ref().is_some_and(|it| !it.is_empty())
    }

    /// Retries the failed calls. Those whose deadline has passed get an error instead.
    pub(super) fn repeat(self: &Arc<Self>) {
        let now = Instant::now();
        let failed = self.failed.lock().as_mut().map_or_default(std::mem::take);
        for call in failed {
            if now < call.deadline {
                self.attempt(call);
                continue;
            }
            let outage = self.nodes.outage().map(|it| it.to_string());
            let reason = outage
                .unwrap_or_else(|| "group 1 does not answer; see `oarlock health`".to_owned());
            (call.done)(Err(ExecuteError::NoLeader { reason }));
        }
    }

    /// Fails the calls that wait for a retry. Calls that fail from now on are not retried.
    pub(super) fn close(&self) {
        let failed = self.failed.lock().take().unwrap_or_default();
        for call in failed {
            (call.done)(Err(ExecuteError::Stopped));
        }
    }

    fn attempt(self: &Arc<Self>, call: CoordinatorCall) {
        let Some(coordinator) = self.nodes.coordinator() else { return self.on_failure(call) };
        let method = call.method;
        let args = call.args.clone();
        let calls = Arc::downgrade(self);
        let beats_before = self.transfer_beats.load(Ordering::Relaxed);
        let done = Completion::new(move |reply| match (reply, calls.upgrade()) {
            (Some(reply), _) => (call.done)(Ok(reply)),
            (None, Some(calls)) => {
                let beats = calls.transfer_beats.load(Ordering::Relaxed).wrapping_sub(beats_before);
                calls
                    .on_failure(CoordinatorCall { deadline: call.deadline + BEAT * beats, ..call });
            }
            (None, None) => (call.done)(Err(ExecuteError::Stopped)),
        });
        coordinator.start(method, args, done.patient());
    }

    fn on_failure(&self, call: CoordinatorCall) {
        let mut failed = self.failed.lock();
        if let Some(failed) = &mut *failed {
            return failed.push(call);
        }
        drop(failed);
        (call.done)(Err(ExecuteError::Stopped));
    }
}
