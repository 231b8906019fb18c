//! Sends a gateway's cluster-wide commands to one node, and retries them after a failure. All of these calls are safe
//! to repeat.
//!
//! The node that executes these commands is called the gateway's *coordinator*. It is normally the leader of group 1,
//! the Raft group that holds the cluster's metadata. While that leader does not serve the gateway, another node is
//! used. Each retry chooses the coordinator again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::users::PasswordHash;
use oarlock_kvserver::ExecuteError;
use oarlock_rpc::{Completion, End as _, Method, codec};
use parking_lot::Mutex;

use super::messages::CHECK_PASSWORD;
use super::nodes::Nodes;

/// The callback for the reply. It must not block.
pub(super) type OnReply = Box<dyn FnOnce(Result<Vec<u8>, ExecuteError>) + Send>;

pub(super) struct CoordinatorCalls {
    nodes: Arc<Nodes>,
    /// A failed call is retried until this long after its first attempt; see [`Self::repeat`].
    timeout: Duration,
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
        Arc::new(Self { nodes, timeout, failed: Mutex::new(Some(Vec::new())) })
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

    pub(super) fn has_failed_calls(&self) -> bool {
        self.failed.lock().as_ref().is_some_and(|it| !it.is_empty())
    }

    /// Retries the failed calls. Those whose deadline has passed get an error instead. `has_leader` says whether any node
    /// reports a leader of group 1.
    ///
    /// A long transfer to or from the coordinator can use up a call's time in a single attempt. That is no outage, so
    /// no call times out during a transfer, unless group 1 has no leader.
    pub(super) fn repeat(self: &Arc<Self>, has_leader: bool) {
        let now = Instant::now();
        let is_link_busy =
            has_leader && self.nodes.coordinator().is_some_and(|end| end.is_transferring());
        let failed = self.failed.lock().as_mut().map_or_default(std::mem::take);
        for call in failed {
            if now < call.deadline || is_link_busy {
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
        let done = Completion::new(move |reply| match (reply, calls.upgrade()) {
            (Some(reply), _) => (call.done)(Ok(reply)),
            (None, Some(calls)) => calls.on_failure(call),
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
