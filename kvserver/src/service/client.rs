//! The client inside a node, which the Redis front end uses. It executes each request at the
//! leader, at most once, and retries through elections and lost messages.

use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use oarlock_front_end::ExecuteError;
use oarlock_front_end::NodeStatus;
use oarlock_keyspace::{Answers, Level, Op, Settings};
use oarlock_rpc::promise;

use crate::machine::KeyCounts;
use crate::service::feed_reader::CatchUpCallback;
use crate::service::group::{GroupClient, LocalMember};
use crate::service::level::report::LevelReport;
use crate::service::node::Node;
use crate::service::request::{RequestOutcome, ServiceRequest};
use crate::service::watcher;

/// Executes operations on behalf of this process. Any number of threads may do so at once.
pub struct LocalClient {
    pub(crate) node: Arc<Node>,
    group: Arc<GroupClient>,
}

impl LocalClient {
    /// Starts a client of the cluster of `node`. It abandons a request after `request_timeout`.
    pub(crate) fn start(node: Arc<Node>, request_timeout: Duration) -> io::Result<Self> {
        let group = Arc::new(GroupClient::for_member(Arc::clone(&node), request_timeout)?);
        Ok(Self { node, group })
    }

    /// The underlying client of the group, which has no access to the local replica's state.
    #[doc(hidden)]
    pub fn group(&self) -> &Arc<GroupClient> {
        &self.group
    }

    /// The local peer, for another client of its group.
    #[doc(hidden)]
    pub fn member(&self) -> LocalMember {
        LocalMember(Arc::clone(&self.node))
    }

    /// Returns the body of the leader watcher thread, which the caller must start. That thread reacts to leader changes
    /// and does the periodic work, until the Raft peer stops.
    pub(crate) fn leader_watcher(&self) -> impl FnOnce() + Send + use<> {
        let node = Arc::clone(&self.node);
        let attempts = Arc::clone(&self.group.requester.attempts);
        // The watcher drives the change feed reader only for group 1. The feed of any other group is read by a separate
        // `GroupClient`, which outlives this replica.
        let feed_reader = node.is_first_group.then(|| Arc::clone(&self.group.feed_reader));
        move || watcher::run(&node, &attempts.requests, feed_reader.as_ref())
    }

    /// Executes `ops` atomically, in order, and at most once. Blocks until the result arrives or the request time-out
    /// expires. Time in which the leader is executing a slow command does not count towards the time-out.
    ///
    /// If all operations only read, they bypass the log.
    pub fn execute(&self, ops: Vec<Op>) -> Result<Answers, ExecuteError> {
        let (promise, awaited) = promise();
        self.execute_with(ops, move |result| promise.keep(result));
        awaited.wait().expect("every request gets a result, at the latest when the client closes")
    }

    /// Like [`execute`](Self::execute), but does not block. `done` gets the result exactly once.
    ///
    /// `done` must not block: it runs on the caller's thread, on the applier, or on another thread
    /// that the whole node depends on.
    pub fn execute_with(
        &self,
        ops: Vec<Op>,
        done: impl FnOnce(Result<Answers, ExecuteError>) + Send + 'static,
    ) {
        self.group.requester.attempts.execute(ops, None, done);
    }

    /// Like [`execute_with`](Self::execute_with), for any request, and with a typed outcome.
    #[doc(hidden)]
    pub fn submit(
        &self,
        request: ServiceRequest,
        done: impl FnOnce(Result<RequestOutcome, ExecuteError>) + Send + 'static,
    ) {
        self.group.requester.attempts.submit(request, Box::new(done));
    }

    /// The current status of this node.
    pub fn status(&self) -> NodeStatus {
        self.node.status()
    }

    /// The current number of keys on this node.
    pub fn key_counts(&self) -> KeyCounts {
        self.node.reporter.key_counts()
    }

    /// This node's version and levels.
    pub fn level_report(&self) -> LevelReport {
        self.node.level_manager.report()
    }

    /// See [`Store::check_level`](crate::resp::Store::check_level).
    pub fn check_level(&self, needed: Level) -> Result<(), String> {
        self.node.level_manager.check(needed)
    }

    /// The settings as far as this node has applied them.
    pub fn settings(&self) -> Settings {
        self.node.limits.settings.get()
    }

    /// See [`Store::back_pressure_until`](crate::resp::Store::back_pressure_until).
    #[doc(hidden)]
    pub fn back_pressure_until(&self, writer: Option<(u64, Waker)>) -> Option<Instant> {
        self.node.limits.capacity.state.back_pressure.holds_until(writer)
    }

    /// See [`Store::settings_changes`](crate::resp::Store::settings_changes).
    pub fn settings_changes(&self) -> u64 {
        self.node.limits.settings.changes()
    }

    /// See [`Store::catch_up`](crate::resp::Store::catch_up).
    pub(crate) fn catch_up(&self, done: impl FnOnce(Result<(), ExecuteError>) + Send + 'static) {
        let node = Arc::downgrade(&self.node);
        self.read_feed(Box::new(move |entry| match (entry, node.upgrade()) {
            (Ok(entry), Some(node)) => node.replicated.read_from_with(entry, move |machine| {
                done(machine.map(drop).map_err(|_| ExecuteError::Stopped));
            }),
            (Ok(_), None) => done(Err(ExecuteError::Stopped)),
            (Err(error), _) => done(Err(error)),
        }));
    }

    /// Calls `done` once this node's listeners (blocked clients, subscribers and tracking clients) have received the
    /// events of all acknowledged writes. The local replica may not have applied those writes yet, because the events
    /// can come from another replica.
    pub(crate) fn read_feed(&self, done: CatchUpCallback) {
        if self.node.is_first_group {
            self.group.feed_reader.catch_up_with(&self.group.requester, done);
        } else {
            self.group.requester.attempts.ask_read_index(done);
        }
    }

    /// Fails all pending requests, and rejects further ones. A second call does nothing.
    pub(crate) fn close(&self) {
        self.group.close();
    }
}

#[cfg(test)]
mod tests;
