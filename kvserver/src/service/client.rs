//! This node's own client: what its front end calls. It executes at the leader, wherever that is, through elections and
//! lost messages, exactly once.
//!
//! The caller's thread sends a request, and the thread that gets the answers delivers them: the applier if this peer
//! leads, else the network's reader. One thread sends requests again, or gives them up, if something goes wrong.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use oarlock_rpc::promise;
use parking_lot::Mutex;

#[expect(deprecated, reason = "`LocalClient::line` returns it")]
use crate::deprecated::RequestLine;
use crate::error::{Done, ExecuteError};
use crate::machine::KeyCounts;
use crate::service::node::{Node, Route};
use crate::service::pending::{Attempt, Id, PAUSE, PendingRequest, PendingRequests, Work};
use crate::sessions::request_ids::RequestIds;
use crate::status::NodeStatus;
use oarlock_keyspace::{Answers, Op};

/// A member that has not answered for this long is called silent.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// Executes operations on behalf of this process. Any number of threads may do so at once.
pub struct LocalClient {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// What the client's callers and its threads share.
struct Shared {
    node: Arc<Node>,
    requests: Arc<PendingRequests>,
    ids: Arc<RequestIds>,
    request_timeout: Duration,
}

impl LocalClient {
    /// A client of the cluster that `node` is in. A request is given up after `request_timeout`.
    pub(crate) fn start(node: Arc<Node>, request_timeout: Duration) -> io::Result<Self> {
        let name = format!("kv{}-requests", node.me);
        let (requests, ids) = (Arc::new(PendingRequests::default()), Arc::new(RequestIds::new()));
        let shared = Arc::new(Shared { node, requests, ids, request_timeout });
        let thread = thread::Builder::new().name(name).spawn({
            let shared = Arc::clone(&shared);
            move || shared.run()
        })?;
        Ok(Self { shared, thread: Mutex::new(Some(thread)) })
    }

    /// What another thread has to do for this client: it waits for changes of the leader. A request whose leader has
    /// vanished may never be answered, so it is sent to the next one. Ends when the peer stops.
    pub(crate) fn watcher(&self) -> impl FnOnce() + Send + use<> {
        // Long enough to be idle; the loop goes on after it.
        const LONG: Duration = Duration::from_secs(3600);
        let shared = Arc::clone(&self.shared);
        move || {
            let (replicated, mut known) = (&shared.node.replicated, (0, None));
            while replicated.raft().stopped().is_none() {
                let leader = replicated.wait_for_leader(known, Instant::now() + LONG);
                if leader.1.is_some() && leader != known {
                    known = leader;
                    shared
                        .node
                        .time
                        .set_leader((leader.1 == Some(shared.node.me)).then_some(leader.0));
                    shared.requests.retry_all();
                }
            }
            shared.requests.close();
            shared.node.time.close();
        }
    }

    /// Executes `ops` together, in order, and exactly once if at all. Waits for a leader and for
    /// the answers no longer than the request time-out.
    ///
    /// If they all only read, they do not go through the log.
    pub fn execute(&self, ops: Vec<Op>) -> Result<Answers, ExecuteError> {
        let (promise, awaited) = promise();
        self.execute_with(ops, move |result| promise.keep(result));
        awaited.wait().expect("every request is ended, at the latest when its client is")
    }

    /// [`execute`](Self::execute) without waiting: `done` gets the result, exactly once, at the
    /// latest at the request time-out. It runs on the applier, or another thread that others rely on,
    /// or on this one, and must not wait.
    pub fn execute_with(
        &self,
        ops: Vec<Op>,
        done: impl FnOnce(Result<Answers, ExecuteError>) + Send + 'static,
    ) {
        self.shared.execute(ops, Box::new(done));
    }

    /// Requests that are executed in the order in which they come, one at a time.
    #[deprecated(note = "give operations that belong together to one `execute_with`")]
    #[expect(deprecated, reason = "this makes one")]
    pub fn line(&self) -> RequestLine {
        let shared = Arc::clone(&self.shared);
        RequestLine::new(move |ops, done| shared.execute(ops, done))
    }

    /// What there is to say of this node now.
    pub fn status(&self) -> NodeStatus {
        self.shared.node.status()
    }

    /// How many keys this node has now.
    pub fn key_counts(&self) -> KeyCounts {
        self.shared.node.key_counts.lock().clone()
    }

    /// Ends all requests that are open, and takes no more. Idempotent.
    pub(crate) fn close(&self) {
        self.shared.requests.close();
        let Some(thread) = self.thread.lock().take() else { return };
        // A callback may hold the last reference to this client, and drop it on this thread.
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
        if !request.only_reads {
            self.ids.begin(|| self.node.replicated.status().last_applied);
        }
        if let Some(id) = self.requests.add(request, self.request_timeout) {
            self.attempt(id);
        }
    }

    /// Sends a request to the leader, unless the leader has it. Without a leader, or a free number, the request is tried
    /// again after a pause.
    fn attempt(&self, id: Id) {
        // The request is pending by now. If the leader changes from here on, the watcher has it tried again.
        let leader = self.node.replicated.leader();
        let route = self.node.route_to(leader.1);
        if matches!(route, Route::Nowhere) {
            return self.requests.retry(id, PAUSE);
        }
        match self.requests.begin_attempt(id, leader, &self.ids) {
            Some(Attempt::Send(call, attempt)) => {
                let requests = Arc::clone(&self.requests);
                let on_reply = move |reply| requests.on_reply(id, attempt, reply);
                match route {
                    Route::Peer(end) => Node::execute_there(&*end, &call, on_reply),
                    _ => self.node.execute_here(call, move |reply| on_reply(Some(reply))),
                }
            }
            Some(Attempt::NoNumber) => self.requests.retry(id, PAUSE),
            Some(Attempt::UnderWay) | None => {}
        }
    }

    /// The client's thread: returns when the client is closed, and then ends all pending requests.
    fn run(&self) {
        while let Some(work) = self.requests.next() {
            match work {
                Work::Retry(id) => self.attempt(id),
                Work::GiveUp(request) if request.lacks_number() && self.ids.is_full() => {
                    request.give_up(|| ExecuteError::Busy);
                }
                Work::GiveUp(request) => request.give_up(|| ExecuteError::NoLeader {
                    reason: self.node.status().why_no_leader(SILENT_AFTER),
                }),
            }
        }
        self.requests.take_all().for_each(|request| request.give_up(|| ExecuteError::Stopped));
    }
}

#[cfg(test)]
mod tests;
