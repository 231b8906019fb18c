//! The local replica as the service sees it, and the two ways to make one attempt of a request.
//!
//! [`Node::execute_here`] hands the request to this replica's queue. [`Node::execute_there`] sends it to another node.
//! Neither blocks or retries: retries are the job of the [sender](super::pending).
//!
//! Nodes have two connections to each other: an urgent one, and a bulk one for large messages. A request above 128 KiB,
//! a slow command, and a read whose reply may be large use the bulk connection. They therefore do not delay heartbeats
//! and small requests.

use std::sync::{Arc, OnceLock};

use oarlock_front_end::NodeStatus;
use oarlock_front_end::listeners::Listeners;
use oarlock_front_end::listeners::change_feed::ChangeFeed;
use oarlock_front_end::pauses::Pauses;
use oarlock_front_end::resp::ReplyBudget;
use oarlock_raft::{PeerId, Raft, Replicated};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, End, Method, URGENT_BYTES_MAX, promise};
use oarlock_sync::large_work::TRANSFER_BYTES_MIN;
use oarlock_sync::simulated_process::ProcessLocal;
use parking_lot::Mutex;

use crate::machine::KvMachine;
use crate::service::freshness::SharedFreshness;
use crate::service::level::manager::LevelManager;
use crate::service::limits::LimitManager;
use crate::service::messages::{KV_LONG_REQUEST, KV_REQUEST, KvCall, KvReply};
use crate::service::queue::RequestQueue;
use crate::service::request::ServiceRequest;
use crate::service::status::StatusReporter;
use crate::service::workload::{Workload, WorkloadWatch};

/// The lock that lets a process decode only one large reply at a time, because decoding needs twice the reply's size in
/// memory. The reply's callback decodes nested data, so it also runs under this lock.
static LONG_DECODING: ProcessLocal<Mutex<()>> = ProcessLocal::new(Mutex::default);

/// Where a request goes.
pub(crate) enum Route {
    /// To a replica in this process that believes it is the leader.
    Here(Arc<Node>),
    /// To a remote leader, over this connection.
    Peer(Arc<dyn End>),
    /// No leader is known, or there is no connection to it.
    Nowhere,
}

/// Looks up the connection to a member.
pub type EndTo = Box<dyn Fn(PeerId) -> Option<Arc<dyn End>> + Send + Sync>;

/// The local replica of one group, with the parts of the service that belong to it.
pub(crate) struct Node {
    pub(crate) me: PeerId,
    pub(crate) replicated: Replicated<KvMachine>,
    pub(crate) end_to: EndTo,
    pub(crate) queue: Arc<RequestQueue>,
    pub(crate) level_manager: Arc<LevelManager>,
    pub(crate) limits: Arc<LimitManager>,
    pub(crate) workload: Arc<WorkloadWatch>,
    pub(crate) reporter: StatusReporter,
    pub(crate) listeners: Arc<Listeners>,
    pub(crate) change_feed: Arc<ChangeFeed>,
    pub(crate) is_first_group: bool,
    pub(crate) freshness: SharedFreshness,
    pub(crate) pauses: Arc<Pauses>,
    /// Limits the replies to requests that other nodes forward. All groups of a node share it.
    pub(crate) reply_budget: Arc<OnceLock<Arc<ReplyBudget>>>,
    /// The leader watcher calls this whenever a new leader is known.
    pub(crate) on_new_leader: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Node {
    /// Where requests go if `leader` leads.
    pub(crate) fn route_to(self: &Arc<Self>, leader: Option<PeerId>) -> Route {
        match leader {
            Some(leader) if leader == self.me => Route::Here(Arc::clone(self)),
            Some(leader) => (self.end_to)(leader).map_or(Route::Nowhere, Route::Peer),
            None => Route::Nowhere,
        }
    }

    /// Executes `request` at this peer, if it leads: see [`RequestQueue::submit`].
    pub(crate) fn execute_here(
        &self,
        request: Arc<ServiceRequest>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        self.queue.submit(request, false, done);
    }

    /// This replica's reply to `Kv.Workload`, with which a sender asks whether its request is slow because the leader
    /// is busy.
    pub(crate) fn workload(&self) -> Workload {
        let status = self.replicated.status();
        let is_transferring =
            || self.replicated.raft().ends().values().any(|end| end.is_transferring());
        if status.leader != Some(self.me) {
            Workload::NoService
        } else if status.has_room && status.commit_index < status.last_index && is_transferring() {
            // The entries are crossing a slow link to a follower.
            Workload::Working
        } else {
            self.workload.as_leader(&status, self.limits.capacity.state.has_pieces())
        }
    }

    /// The body of the clock thread.
    pub(crate) fn keep_time(&self, first_group: Option<&Raft>) {
        let executor = &self.queue.executor;
        let wake_queue = || self.queue.wake();
        let before_tick = |timestamp| executor.note_inherited_stall(timestamp);
        executor.timekeeper.run(self.me, &self.replicated, first_group, wake_queue, before_tick);
    }

    /// The body of the level thread: see [`LevelManager::run`].
    pub(crate) fn keep_level(&self, was_empty: bool) {
        let record_limits = |deadline| {
            let Self { me, limits, replicated, .. } = self;
            let entries = [
                limits.memory_entry(*me, replicated),
                limits.disk_limit_entry(limits.capacity.state.disk_limit(), *me, replicated),
            ];
            for entry in entries.into_iter().flatten() {
                let (promise, applied) = promise();
                self.queue.executor.append_maintenance(&entry, move || promise.keep(()));
                // If the entry is late or lost, the leader watcher appends it again.
                _ = applied.wait_until(deadline);
            }
        };
        self.level_manager.run(was_empty, &self.replicated, || self.queue.wake(), record_limits);
    }

    /// Sends `request` to the peer behind `end`. `done` runs once, with the reply or with `None` if the call or its
    /// reply was lost, and must not block.
    pub(crate) fn execute_there(
        end: &dyn End,
        request: &ServiceRequest,
        done: impl FnOnce(Option<KvReply>) + Send + 'static,
    ) {
        let (method, args) = match request.encode_forwarded() {
            Ok(args) if args.len() <= URGENT_BYTES_MAX => (request.method(), args),
            Ok(args) if args.len() <= KvCall::MAX_BYTES => (Method::bulk(KV_REQUEST.name), args),
            Ok(args) => (KV_LONG_REQUEST, args),
            Err(_) => return done(Some(KvReply::TooLarge)),
        };
        let done = |reply: Option<Vec<u8>>| {
            let is_long = reply.as_ref().is_some_and(|bytes| bytes.len() >= TRANSFER_BYTES_MIN);
            let _alone = is_long.then(|| LONG_DECODING.lock());
            done(reply.and_then(|bytes| decode(&bytes)));
        };
        end.start(method, args, Completion::new(done).patient());
    }

    /// The current status of this node.
    pub(crate) fn status(&self) -> NodeStatus {
        self.reporter.report(self.replicated.status())
    }
}

/// Decodes a reply. One that is malformed is logged, and counts as lost.
pub(super) fn decode<R: Wire>(bytes: &[u8]) -> Option<R> {
    let reply = codec::decode(bytes);
    reply.map_err(|error| log::warn!(target: "CLNT", "a reply cannot be read: {error}")).ok()
}

#[cfg(test)]
mod tests;
