//! The client inside a node, which the Redis front end uses. It executes each request at the
//! leader, at most once, and retries through elections and lost messages.
//!
//! The caller's thread sends the first attempt. The thread that receives the answers delivers them:
//! the applier if this peer leads, and otherwise the network's reader. A retry thread sends further
//! attempts and abandons requests that time out.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answers, Batch, Level, Op, Settings};
use oarlock_raft::PeerId;
use oarlock_rpc::promise;
use parking_lot::Mutex;

#[expect(deprecated, reason = "`LocalClient::line` returns it")]
use crate::deprecated::RequestLine;
use crate::error::{Done, ExecuteError};
use crate::listeners::Listeners;
use crate::machine::KeyCounts;
use crate::service::level::report::LevelReport;
use crate::service::node::{Node, Route};
use crate::service::pending::{
    Attempt, DueRequest, PendingId, PendingRequest, PendingRequests, RETRY_PAUSE,
};
use crate::service::read_index;
use crate::sessions::request_ids::RequestIds;
use crate::status::NodeStatus;

/// An error message calls a member silent if it has not answered the leader for this long, or for
/// half of the request time-out.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// Executes operations on behalf of this process. Any number of threads may do so at once.
pub struct LocalClient {
    shared: Arc<Shared>,
    retry_thread: Mutex<Option<JoinHandle<()>>>,
}

/// The state that the client's callers, its retry thread and its leader watcher share.
struct Shared {
    node: Arc<Node>,
    requests: Arc<PendingRequests>,
    ids: Arc<RequestIds>,
    request_timeout: Duration,
}

impl LocalClient {
    /// Starts a client of the cluster of `node`. It abandons a request after `request_timeout`.
    pub(crate) fn start(node: Arc<Node>, request_timeout: Duration) -> io::Result<Self> {
        let builder = thread::Builder::new().name(format!("kv{}-requests", node.me));
        let shared = Arc::new(Shared {
            node,
            requests: Arc::default(),
            ids: Arc::new(RequestIds::new()),
            request_timeout,
        });
        let retry_thread = builder.spawn({
            let shared = Arc::clone(&shared);
            move || shared.run_retries()
        })?;
        Ok(Self { shared, retry_thread: Mutex::new(Some(retry_thread)) })
    }

    /// The body of a thread that the caller must start. It watches for changes of the leader, and
    /// returns when the peer stops.
    pub(crate) fn leader_watcher(&self) -> impl FnOnce() + Send + use<> {
        let shared = Arc::clone(&self.shared);
        move || shared.watch_leader()
    }

    /// Executes `ops` atomically, in order, and at most once. Waits for a leader and for the
    /// answers no longer than the request time-out.
    ///
    /// If all operations only read, they bypass the log.
    pub fn execute(&self, ops: Vec<Op>) -> Result<Answers, ExecuteError> {
        let (promise, awaited) = promise();
        self.execute_with(ops, move |result| promise.keep(result));
        awaited.wait().expect("every request gets a result, at the latest when the client closes")
    }

    /// Like [`execute`](Self::execute), but does not block. `done` gets the result exactly once, at
    /// the latest after the request time-out.
    ///
    /// `done` must not block: it runs on the caller's thread, on the applier, or on another thread
    /// that the whole node depends on.
    pub fn execute_with(
        &self,
        ops: Vec<Op>,
        done: impl FnOnce(Result<Answers, ExecuteError>) + Send + 'static,
    ) {
        self.shared.execute(ops, Box::new(done));
    }

    /// Like [`execute_with`](Self::execute_with), for the commands of independent clients, which `batch`
    /// tells apart. From level 2 on, an answer may say that its operation
    /// [is postponed](crate::Answer::is_postponed); the caller then sends it again.
    pub fn execute_shared(
        &self,
        mut ops: Vec<Op>,
        batch: Batch,
        done: impl FnOnce(Result<Answers, ExecuteError>) + Send + 'static,
    ) {
        if self.shared.node.level.get() >= Batch::LEVEL {
            ops.push(Op::Batch(batch));
        }
        self.execute_with(ops, done);
    }

    /// A queue whose requests are executed one at a time, in the order of their arrival.
    #[deprecated(note = "give operations that belong together to one `execute_with`")]
    #[expect(deprecated, reason = "this makes one")]
    pub fn line(&self) -> RequestLine {
        let shared = Arc::clone(&self.shared);
        RequestLine::new(move |ops, done| shared.execute(ops, done))
    }

    /// The current status of this node.
    pub fn status(&self) -> NodeStatus {
        self.shared.node.status()
    }

    /// The current number of keys on this node.
    pub fn key_counts(&self) -> KeyCounts {
        self.shared.node.key_counts.lock().clone()
    }

    /// This node's version and levels.
    pub fn level_report(&self) -> LevelReport {
        self.shared.node.level_keeper.report()
    }

    /// See [`Store::check_level`](crate::resp::Store::check_level).
    pub fn check_level(&self, needed: Level) -> Result<(), String> {
        self.shared.node.level_keeper.check(needed)
    }

    /// The settings as far as this node has applied them.
    pub fn settings(&self) -> Settings {
        self.shared.node.settings.get()
    }

    /// One of these settings, without a lock.
    pub(crate) fn slow_log_threshold(&self) -> Option<Duration> {
        self.shared.node.settings.slow_log_threshold()
    }

    /// See [`Store::settings_changes`](crate::resp::Store::settings_changes).
    pub fn settings_changes(&self) -> u64 {
        self.shared.node.settings.changes()
    }

    /// See [`Store::catch_up`](crate::resp::Store::catch_up).
    pub(crate) fn catch_up(&self, done: impl FnOnce(Result<(), ExecuteError>) + Send + 'static) {
        let node = Arc::downgrade(&self.shared.node);
        self.execute_with(vec![read_index::question()], move |result| {
            match (result.map(|answers| read_index::from_answers(&answers)), node.upgrade()) {
                (Ok(Some(id)), Some(node)) => node.replicated.read_from_with(id, move |machine| {
                    done(machine.map(drop).map_err(|_| ExecuteError::Stopped));
                }),
                (Ok(None), _) => {
                    let reason = "the leader is of an earlier release".to_owned();
                    done(Err(ExecuteError::NoLeader { reason }));
                }
                (Ok(_), None) => done(Err(ExecuteError::Stopped)),
                (Err(error), _) => done(Err(error)),
            }
        });
    }

    /// The clients of this node that wait for changes.
    pub(crate) fn listeners(&self) -> Arc<Listeners> {
        Arc::clone(&self.shared.node.listeners)
    }

    /// Fails all pending requests, and rejects further ones. A second call does nothing.
    pub(crate) fn close(&self) {
        self.shared.requests.close();
        let Some(thread) = self.retry_thread.lock().take() else { return };
        // A callback may drop the last reference to this client on the retry thread itself.
        if thread.thread().id() != thread::current().id() {
            crate::join(thread);
        }
    }
}

impl Drop for LocalClient {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    fn execute(&self, ops: Vec<Op>, done: Done) {
        let request = PendingRequest::new(ops, done);
        if !request.is_read_only {
            self.ids.begin(|| self.node.replicated.status().last_applied);
        }
        if let Some(id) = self.requests.add(request, self.request_timeout) {
            self.attempt(id);
        }
    }

    /// Sends a request to the leader, unless an attempt is in flight to that leader. If no leader
    /// is known or no request id is free, schedules a retry instead.
    fn attempt(&self, id: PendingId) {
        // The request is already pending, so the leader watcher retries it if the leader changes
        // after this line.
        let (term, leader) = self.node.replicated.leader();
        let route = self.node.route_to(leader);
        if matches!(route, Route::Nowhere) {
            return self.requests.retry(id, RETRY_PAUSE);
        }

        match self.requests.begin_attempt(id, (term, leader), &self.ids) {
            Some(Attempt::Send(call, attempt)) => {
                let requests = Arc::clone(&self.requests);
                let on_reply = move |reply| requests.on_reply(id, attempt, reply);
                match route {
                    Route::Peer(end) => Node::execute_there(&*end, &call, on_reply),
                    _ => self.node.execute_here(call, move |reply| on_reply(Some(reply))),
                }
            }
            Some(Attempt::NoRequestId) => self.requests.retry(id, RETRY_PAUSE),
            Some(Attempt::InFlight) | None => {}
        }
    }

    /// Tells the timekeeper of each new leader, and sends all pending requests to that leader: the
    /// previous one may never answer them. Tells the listeners when the leader is lost. When the peer
    /// stops, closes client and timekeeper.
    fn watch_leader(&self) {
        /// The wait needs a deadline. When it passes, the loop waits again.
        const IDLE_WAIT: Duration = Duration::from_secs(3600);

        let Node { me, replicated, timekeeper, listeners, .. } = &*self.node;
        let mut seen = (0, None);
        let mut last_leader = seen;
        // When the subscribers have been without a leader for as long as a request would wait.
        let mut cut_off_at = None;
        while replicated.raft().stopped().is_none() {
            let had_leader = seen.1.is_some();
            let deadline = cut_off_at.unwrap_or_else(|| Instant::now() + IDLE_WAIT);
            seen = replicated.wait_for_leader_change(seen, deadline);
            let (term, leader) = seen;
            if leader.is_some() {
                cut_off_at = None;
            } else if had_leader {
                listeners.wake_all();
                cut_off_at = Instant::now().checked_add(self.request_timeout);
            } else if cut_off_at.take_if(|at| *at <= Instant::now()).is_some() {
                listeners.on_gap("this node has no leader");
            }

            if leader.is_some() && seen != last_leader {
                last_leader = seen;
                timekeeper.set_leader((leader == Some(*me)).then_some(term));
                self.requests.retry_all();
            }
        }

        self.requests.close();
        listeners.wake_all();
        timekeeper.close();
    }

    /// The error for a request that has timed out. `asked` is the leader that still has it.
    fn why_unanswered(&self, asked: Option<PeerId>) -> ExecuteError {
        let status = self.node.status();
        let silent_after = SILENT_AFTER.min(self.request_timeout / 2);

        // A leader drops replies while too many are unsent, so a lost reply says little about it.
        let is_connected =
            matches!(self.node.route_to(status.leader), Route::Peer(end) if end.is_connected());
        let is_in_touch = is_connected && self.node.replicated.raft().hears_leader();
        if status.is_leader_busy(if is_in_touch { status.leader } else { asked }, silent_after) {
            return ExecuteError::Busy;
        }
        ExecuteError::NoLeader { reason: status.why_no_leader(silent_after) }
    }

    /// The body of the retry thread. When the client closes, it fails all pending requests.
    fn run_retries(&self) {
        while let Some(due) = self.requests.wait_for_due() {
            match due {
                DueRequest::Retry(id) => self.attempt(id),
                DueRequest::GiveUp(request) if request.lacks_request_id() && self.ids.is_full() => {
                    request.give_up(|| ExecuteError::Busy);
                }
                DueRequest::GiveUp(request) => {
                    let asked = request.awaited_leader();
                    request.give_up(|| self.why_unanswered(asked));
                }
            }
        }

        self.requests.take_all().for_each(|request| request.give_up(|| ExecuteError::Stopped));
    }
}

#[cfg(test)]
mod tests;
