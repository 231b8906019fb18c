//! The client through which a node or a gateway uses one Raft group, whether or not the process has a replica of that
//! group. It combines three parts: `LeaderCache` finds the leader, `Requester` sends and retries requests, and
//! `FeedReader` reads the group's change feed.
//!
//! The client outlives the node's replicas. So pending requests, blocked clients and subscribers are not affected when
//! a replica is created on this node or removed from it.
//!
//! The `leader_cache` learns where the leader is from the nodes' periodic reports about their replicas, and from the
//! redirections in `NotLeader` replies.

pub(crate) mod gateways;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ExecuteError;
use oarlock_front_end::listeners::Listeners;
use oarlock_front_end::pauses::Pauses;
use oarlock_front_end::resp::{CaughtUp, Done};
use oarlock_keyspace::{Batch, Level, Op};
use oarlock_raft::{PeerId, Term};

use super::feed_reader::FeedReader;
use super::leader_cache::{Followers, LeaderCache, LeaderHint, ReplicaHealth};
use super::level::known::KnownLevel;
use super::node::{EndTo, Node};
use super::pending::PendingRequest;
use super::request::{RequestOutcome, ServiceRequest};
use super::requester::Requester;
use super::workload::LongWork;

/// What the clients of all groups at one node share.
#[derive(Clone)]
pub struct ClientContext {
    request_timeout: Duration,
    followers: Followers,
    level: Arc<KnownLevel>,
    long_work: Arc<LongWork>,
    pauses: Arc<Pauses>,
    listeners: Arc<Listeners>,
}

impl ClientContext {
    /// The context of a gateway, which has no replica. Its clients abandon a request after `request_timeout`.
    pub fn new(request_timeout: Duration) -> Self {
        let (long_work, pauses, listeners) = Default::default();
        Self {
            request_timeout,
            followers: Followers::Forward,
            level: KnownLevel::new(Arc::default(), Level::OLDEST_SERVED),
            long_work,
            pauses,
            listeners,
        }
    }

    /// The highest feature level that group 1, whose level all other groups follow, is known to have.
    pub fn known_level(&self) -> Level {
        self.level.get()
    }

    /// Notes that the first group has `level`.
    pub fn hear_level(&self, level: Level) {
        self.level.hear(level);
    }

    /// The clients of the node that wait for changes.
    pub fn listeners(&self) -> &Arc<Listeners> {
        &self.listeners
    }

    /// See [`Store::is_working_long`](crate::resp::Store::is_working_long).
    pub fn is_working_long(&self) -> bool {
        self.long_work.are_recent()
    }

    /// See [`Store::last_pause_end`](crate::resp::Store::last_pause_end).
    pub fn last_pause_end(&self, now: Instant) -> Option<Instant> {
        self.pauses.last_end(now)
    }
}

/// A handle to this node's own replica of a group. With it, a [`GroupClient`] can call the replica directly instead of
/// over the network.
pub struct LocalMember(pub(super) Arc<Node>);

/// Executes operations at one group. Any number of threads may do so at once.
pub struct GroupClient {
    context: ClientContext,
    pub(super) leader_cache: Arc<LeaderCache>,
    pub(super) requester: Requester,
    pub(super) feed_reader: Arc<FeedReader>,
}

impl GroupClient {
    /// Starts a client of `group`. `end_to` looks up the connection to a replica of the group on another node.
    pub fn start(group: u64, context: &ClientContext, end_to: EndTo) -> io::Result<Self> {
        Self::with(
            format!("group{group}-requests"),
            LeaderCache::new(group, end_to, context.followers),
            context.clone(),
        )
    }

    /// Starts a client that is tied to the local replica `member`, and always asks that replica who the leader is.
    pub(super) fn for_member(member: Arc<Node>, request_timeout: Duration) -> io::Result<Self> {
        let context = ClientContext {
            request_timeout,
            followers: Followers::Redirect,
            level: Arc::clone(&member.level_manager.known),
            long_work: Arc::clone(&member.workload.long_work),
            pauses: Arc::clone(&member.pauses),
            listeners: Arc::clone(&member.listeners),
        };
        Self::with(format!("kv{}-requests", member.me), LeaderCache::for_member(member), context)
    }

    fn with(
        thread_name: String,
        leader_cache: LeaderCache,
        context: ClientContext,
    ) -> io::Result<Self> {
        let ClientContext { request_timeout, followers, level, long_work, listeners, .. } =
            context.clone();
        let leader_cache = Arc::new(leader_cache);
        let cache = || Arc::clone(&leader_cache);
        let requester = Requester::start(thread_name, cache(), level, long_work, request_timeout)?;
        let feed_timeout = (followers == Followers::Redirect).then_some(request_timeout);
        let feed_reader = FeedReader::new(cache(), listeners, feed_timeout);
        Ok(Self { context, leader_cache, requester, feed_reader })
    }

    /// What this client shares with those of the other groups.
    pub fn context(&self) -> &ClientContext {
        &self.context
    }

    /// Sets this node's replica of the group, and whether that replica can be relied on to know the leader. `None`
    /// means that the node has no replica.
    pub fn set_member(&self, member: Option<(LocalMember, ReplicaHealth)>) {
        let member = member.map(|(LocalMember(node), replica_health)| (node, replica_health));
        if let Some((node, _)) = &member {
            node.on_new_leader.get_or_init(|| {
                let attempts = Arc::downgrade(&self.requester.attempts);
                Box::new(move || attempts.upgrade().iter().for_each(|it| it.requests.retry_all()))
            });
        }
        self.leader_cache.set_member(member);
    }

    /// Passes on what the nodes report about the group's leader. If that changes the presumed leader, all pending
    /// requests are retried.
    pub fn hear(&self, leader_hint: LeaderHint) {
        if self.leader_cache.hear(leader_hint) {
            self.requester.attempts.requests.retry_all();
        }
    }

    /// Whether a leader of the group is known, either to this node's replica or from the other nodes' reports.
    pub fn has_leader(&self) -> bool {
        self.leader().is_some()
    }

    /// That leader, with its term.
    pub fn leader(&self) -> Option<(Term, PeerId)> {
        self.leader_cache.known_leader()
    }

    /// Drives the reader of the group's change feed. The owner must call this several times per second.
    pub fn maintain(&self, now: Instant) {
        self.context.pauses.last_end(Instant::now());
        self.feed_reader.maintain(now);
    }

    /// Executes `ops` atomically and at most once. If they come from several clients, `batch` says which operations
    /// belong to which client. `done` must not block.
    pub fn execute(&self, ops: Vec<Op>, batch: Option<Batch>, done: Done) {
        self.requester.attempts.execute(ops, batch, done);
    }

    /// Like [`execute`](Self::execute), for any request, and with a typed outcome.
    pub fn submit(
        &self,
        request: ServiceRequest,
        done: impl FnOnce(Result<RequestOutcome, ExecuteError>) + Send + 'static,
    ) {
        self.requester.attempts.submit(request, Box::new(done));
    }

    /// Like [`submit`](Self::submit), for a gateway's request that affects all groups, such as a change of settings.
    /// The node that receives it replies only after it has reached all other groups, and it may be cut off from one of
    /// them. So if the reply is slow, the request is also sent through other nodes.
    ///
    /// If `is_deduplicated` is false, each node that receives the request executes it again. The request is then sent
    /// through other nodes only if the [hint](LeaderHint::is_cut_off) shows that the leader's node really is cut off
    /// from a group.
    ///
    /// `is_failure` recognises the outcome from a node that has not reached all groups. Such an outcome from one of the
    /// other nodes is ignored while the leader's node may still succeed.
    #[doc(hidden)]
    pub fn submit_for_all_groups(
        &self,
        request: ServiceRequest,
        is_deduplicated: bool,
        is_failure: fn(&RequestOutcome) -> bool,
        done: impl FnOnce(Result<RequestOutcome, ExecuteError>) + Send + 'static,
    ) {
        let mut request = PendingRequest::new(request, Box::new(done));
        request.involves_other_groups = true;
        request.is_deduplicated = is_deduplicated;
        request.is_failure = is_failure;
        self.requester.attempts.add(request);
    }

    /// Calls `done` once this node's listeners (blocked clients, subscribers and tracking clients) have received the
    /// events of every write that the group acknowledged before this call.
    pub fn catch_up(&self, done: CaughtUp) {
        self.feed_reader.catch_up_with(&self.requester, Box::new(|entry| done(entry.map(drop))));
    }

    /// Records whether this node has subscribers or tracking clients, as `maintain` does. A later [drain](Self::drain)
    /// then fetches the group's final events for them, even if `maintain` was never called.
    #[doc(hidden)]
    pub fn count_subscribers(&self) {
        self.feed_reader.count_subscribers();
    }

    /// Tells the client that its group has been removed from the cluster. The listeners either get the group's last
    /// events, or are told that they have missed some. They get no events after `done` is called. `done` must not
    /// block.
    pub fn drain(&self, done: impl FnOnce() + Send + 'static) {
        let Some(drain) = self.feed_reader.begin_drain() else { return done() };
        self.catch_up(Box::new(move |result| {
            drain.end(result.is_ok());
            done();
        }));
    }

    /// Fails all pending requests, and rejects further ones. A second call does nothing.
    pub fn close(&self) {
        self.requester.close();
        self.leader_cache.set_member(None);
        self.feed_reader.close();
    }
}

#[cfg(test)]
mod catch_up_tests;
#[cfg(test)]
mod deadline_tests;
#[cfg(test)]
mod tests;
