//! The I/O side of the *sender*, the component that gets a node's or a gateway's requests to the leader. It transmits
//! the attempts of a request, the *probes* that ask the leader whether it is busy, and the *hedges* (extra attempts
//! through other nodes). [`pending`](super::pending) decides when each of these is due, and lists what a request waits
//! for.
//!
//! The caller's thread sends the first attempt. The thread that receives the reply also runs the caller's callback:
//! usually the applier if this node leads, and otherwise the thread that reads the connection. A retry thread sends the
//! later attempts, and fails the requests that time out.
//!
//! The session table keeps each result until a later request of the same session acknowledges it. Once the results of
//! all sessions take 16 MiB, the store evicts whole sessions, and their writes can no longer be deduplicated. So the
//! sender acknowledges a large result promptly, with a request that has no operations.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ExecuteError;
use oarlock_keyspace::{Answer, Answers, Batch, Op};
use oarlock_raft::EntryId;
use oarlock_rpc::Completion;
use oarlock_sessions::request_ids::RequestIds;
use oarlock_sync::threads::{LossHandler, LostThread, Thread, ThreadSupervisor};
use parking_lot::Mutex;

use crate::service::leader_cache::{Leader, LeaderCache};
use crate::service::level::known::KnownLevel;
use crate::service::messages::KvReply;
use crate::service::node::{Node, Route, decode};
use crate::service::pending::{
    Attempt, DueRequest, Hedge, NextStep, OnOutcome, PathStatus, PendingId, PendingRequest,
    PendingRequests,
};
use crate::service::request::{Action, RequestOutcome, ServiceRequest};
use crate::service::timing::RETRY_PAUSE;
use crate::service::workload::{KV_WORKLOAD, LongWork};

/// If the result of a write has at least this size, the sender acknowledges it promptly, so that the session table can
/// free it. Smaller results can wait for the next request: it would take 256 senders to fill the table with them.
const LARGE_ANSWER_BYTES: usize = 64 << 10;

/// The handle of the retry thread. Dropping it fails all pending requests.
pub(super) struct Requester {
    pub(super) attempts: Arc<Attempts>,
    retry_thread: Mutex<Option<Thread>>,
}

/// The state that the callers and the retry thread share.
pub(super) struct Attempts {
    leader_cache: Arc<LeaderCache>,
    pub(super) requests: PendingRequests,
    ids: Arc<RequestIds>,
    /// The highest feature level that group 1 is known to have. All other groups automatically follow that level.
    level: Arc<KnownLevel>,
    long_work: Arc<LongWork>,
    /// When the latest acknowledgement is due.
    acknowledges_at: Mutex<Instant>,
}

impl Requester {
    /// Starts the retry thread, with this `name`. It abandons a request after `request_timeout`.
    pub(super) fn start(
        name: String,
        leader_cache: Arc<LeaderCache>,
        level: Arc<KnownLevel>,
        long_work: Arc<LongWork>,
        request_timeout: Duration,
    ) -> io::Result<Self> {
        let requests = PendingRequests::new(request_timeout);
        let ids = Arc::new(RequestIds::default());
        let attempts = Arc::new(Attempts {
            leader_cache,
            requests,
            ids,
            level,
            long_work,
            acknowledges_at: Mutex::new(Instant::now()),
        });
        if let Some(supervisor) = ThreadSupervisor::current() {
            supervisor.stop_on_loss(&attempts);
        }

        let retry_thread = Thread::needed(name).spawn({
            let attempts = Arc::clone(&attempts);
            move || attempts.run_retries()
        })?;
        Ok(Self { attempts, retry_thread: Mutex::new(Some(retry_thread)) })
    }

    /// Fails all pending requests, and rejects further ones. A second call does nothing.
    pub(super) fn close(&self) {
        self.attempts.requests.close();
        let Some(thread) = self.retry_thread.lock().take() else { return };
        thread.finish_or_raise();
    }
}

impl Drop for Requester {
    fn drop(&mut self) {
        self.close();
    }
}

/// Fails the pending requests when one of the node's essential threads has died. The retry thread normally fails them
/// at shutdown, but it may be the thread that died.
impl LossHandler for Attempts {
    fn on_loss(&self, _: &LostThread) {
        self.requests.close();
        self.fail_pending();
    }
}

impl Attempts {
    /// Like [`submit`](Self::submit), for a caller that takes every outcome as a list of answers.
    pub(super) fn execute(
        self: &Arc<Self>,
        ops: Vec<Op>,
        batch: Option<Batch>,
        done: impl FnOnce(Result<Answers, ExecuteError>) + Send + 'static,
    ) {
        let request = ServiceRequest::new(Action::Execute(ops), batch);
        self.submit(request, Box::new(move |result| done(result.map(Answers::from))));
    }

    /// Executes `request` at most once, and passes the result to `done`.
    pub(super) fn submit(self: &Arc<Self>, request: ServiceRequest, done: OnOutcome) {
        self.add(PendingRequest::new(request, done));
    }

    /// Makes `request` pending, and sends its first attempt.
    pub(super) fn add(self: &Arc<Self>, mut request: PendingRequest) {
        if !request.is_read_only {
            request.applied_before = self.leader_cache.applied(self.requests.probe_interval);
            self.ids.begin(|| request.applied_before);
        }
        if let Some(id) = self.requests.add(request) {
            self.attempt(id);
        }
    }

    /// Asks the leader for a [read index](Action::AskReadIndex).
    pub(super) fn ask_read_index(
        self: &Arc<Self>,
        done: impl FnOnce(Result<EntryId, ExecuteError>) + Send + 'static,
    ) {
        let entry_in = |outcome| {
            let RequestOutcome::ReadIndex(id) = outcome else {
                let reason = "the leader has sent no read index".to_owned();
                return Err(ExecuteError::NoLeader { reason });
            };
            Ok(id)
        };
        let question = ServiceRequest::new(Action::AskReadIndex, None);
        self.submit(question, Box::new(move |result| done(result.and_then(entry_in))));
    }

    /// Sends a request to the leader, unless an attempt is in flight to that leader. If no leader
    /// is known, the store is not known to have a served level, or no request id is free, schedules a retry instead.
    fn attempt(self: &Arc<Self>, id: PendingId) {
        // The request is already registered as pending. So if the leader changes after this lookup, `retry_all` resends
        // the request.
        let (leader, route) = self.leader_cache.route();
        if matches!(route, Route::Nowhere) || !self.level.is_served() {
            return self.requests.retry(id, RETRY_PAUSE);
        }

        match self.requests.begin_attempt(id, leader, &self.ids) {
            Some(NextStep::Send(request, attempt)) => {
                self.send(id, attempt, request, leader, &route);
            }
            Some(NextStep::NoRequestId) => self.requests.retry(id, RETRY_PAUSE),
            Some(NextStep::InFlight | NextStep::GoBack) | None => {}
        }
    }

    fn send(
        self: &Arc<Self>,
        id: PendingId,
        attempt: Attempt,
        request: Arc<ServiceRequest>,
        asked: Leader,
        route: &Route,
    ) {
        // The callback holds only a weak reference. `self` owns the local replica through the leader cache, and a
        // callback whose reply never arrives must not keep that replica alive.
        let attempts = Arc::downgrade(self);
        let on_reply = move |reply| {
            if let Some(attempts) = attempts.upgrade() {
                attempts.on_reply(id, attempt, asked, reply);
            }
        };
        match route {
            Route::Peer(end) => Node::execute_there(&**end, &request, on_reply),
            Route::Here(node) => node.execute_here(request, move |it| on_reply(Some(it))),
            Route::Nowhere => unreachable!("no attempt begins without a route"),
        }
    }

    fn on_reply(&self, id: PendingId, attempt: Attempt, asked: Leader, reply: Option<KvReply>) {
        let has_better_route = match reply {
            Some(KvReply::NotLeader { leader }) => self.leader_cache.on_miss(asked, leader),
            None | Some(KvReply::Stopped { .. }) => self.leader_cache.on_miss(asked, None),
            Some(_) => false,
        };
        let is_large = |answers: &Answers| {
            answers.iter().map(Answer::cost_bytes).sum::<usize>() >= LARGE_ANSWER_BYTES
        };
        let must_acknowledge =
            attempt.has_request_id && matches!(&reply, Some(KvReply::Answers(it)) if is_large(it));

        self.requests.on_reply(id, attempt, reply);
        if has_better_route {
            self.requests.retry(id, Duration::ZERO);
        }
        if must_acknowledge {
            self.schedule_acknowledgement();
        }
    }

    /// Schedules an empty request that acknowledges the results received so far, unless one is already scheduled. It
    /// covers all results that arrive before it is sent, so a busy sender adds few log entries.
    fn schedule_acknowledgement(&self) {
        let now = Instant::now();
        let mut due = self.acknowledges_at.lock();
        if now < *due {
            return;
        }
        *due = now + RETRY_PAUSE;
        drop(due);

        if let Some(id) = self.requests.add(PendingRequest::acknowledgement()) {
            self.requests.retry(id, RETRY_PAUSE);
        }
    }

    /// Sends the hedges that are due, and asks the leader for its workload.
    fn probe(self: &Arc<Self>) {
        let (leader @ (term, asked), route) = self.leader_cache.route();
        let is_transferring = matches!(&route, Route::Peer(end) if end.is_transferring());
        let detours = self.leader_cache.detours(asked);
        let is_cut_off = self.leader_cache.is_cut_off();
        let path = PathStatus { leader, is_transferring, is_cut_off, detours: detours.len() };
        for Hedge { id, detour, request, attempt } in self.requests.begin_probe(path) {
            let (node, route) = &detours[detour];
            self.send(id, attempt, request, (term, Some(*node)), route);
        }

        let attempts = Arc::downgrade(self);
        let hear = move |workload| {
            if let Some((attempts, workload)) = attempts.upgrade().zip(workload)
                && attempts.requests.on_workload(leader, workload)
            {
                attempts.long_work.note_working_leader();
            }
        };
        match route {
            Route::Here(node) => hear(Some(node.workload())),
            Route::Peer(end) => {
                let on_reply =
                    move |reply: Option<Vec<u8>>| hear(reply.as_deref().and_then(decode));
                end.start(KV_WORKLOAD, Vec::new(), Completion::new(on_reply));
            }
            Route::Nowhere => {}
        }
    }

    /// The body of the retry thread. When the requester closes, it fails all pending requests.
    fn run_retries(self: &Arc<Self>) {
        Thread::checkpoint();
        while let Some(due) = self.requests.wait_for_due() {
            match due {
                DueRequest::Retry(id) => self.attempt(id),
                DueRequest::Probe => self.probe(),
                DueRequest::GiveUp(request) if request.lacks_request_id() && self.ids.is_full() => {
                    request.give_up(|| ExecuteError::Busy);
                }
                DueRequest::GiveUp(request) => {
                    let asked = request.awaited_leader();
                    // The replica has not replied before the deadline, and the RPC has no time-out of its own. Tell the
                    // leader cache that this attempt has failed, so that the next request tries another replica.
                    if asked.is_some() {
                        self.leader_cache.on_miss((0, asked), None);
                    }
                    request
                        .give_up(|| self.leader_cache.why_unanswered(asked, self.requests.timeout));
                }
            }
        }
        self.fail_pending();
    }

    fn fail_pending(&self) {
        self.requests.take_all().for_each(|request| request.give_up(|| ExecuteError::Stopped));
    }
}

#[cfg(test)]
mod tests;
