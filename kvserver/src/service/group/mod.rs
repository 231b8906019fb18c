//! The client of one group at a node or a gateway, whether or not the process has a replica of that group. It combines
//! the leader cache, the sender and the change feed reader.
//!
//! The client outlives the node's replicas. So pending requests, blocked clients and subscribers are not affected when
//! a replica is created on this node or removed from it.
//!
//! Its `leader_cache` learns where the leader is from the observed placement, and from the hints in replies.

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
use super::leader_cache::{Followers, LeaderCache, LeaderHint, Soundness};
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
            level: KnownLevel::new(Arc::default()),
            long_work,
            pauses,
            listeners,
        }
    }

    /// The highest level that the first group is known to have.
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

/// A node's own member of a group, as a short cut for its [`GroupClient`].
pub struct LocalMember(pub(super) Arc<Node>);

/// Executes operations at one group. Any number of threads may do so at once.
pub struct GroupClient {
    context: ClientContext,
    pub(super) leader_cache: Arc<LeaderCache>,
    pub(super) requester: Requester,
    pub(super) relay: Arc<FeedReader>,
}

impl GroupClient {
    /// Starts a client of `group`. `end_to` gives the way to a replica of the group on another node.
    pub fn start(group: u64, context: &ClientContext, end_to: EndTo) -> io::Result<Self> {
        Self::with(
            format!("group{group}-requests"),
            LeaderCache::new(group, end_to, context.followers),
            context.clone(),
        )
    }

    /// Starts a client that always takes the leader from its `member`.
    pub(super) fn of_member(member: Arc<Node>, request_timeout: Duration) -> io::Result<Self> {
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
        let relay_timeout = (followers == Followers::Redirect).then_some(request_timeout);
        let relay = FeedReader::new(cache(), listeners, relay_timeout);
        Ok(Self { context, leader_cache, requester, relay })
    }

    /// What this client shares with those of the other groups.
    pub fn context(&self) -> &ClientContext {
        &self.context
    }

    /// Tells the client of this node's member of the group, or that there is none.
    pub fn set_member(&self, member: Option<(LocalMember, Soundness)>) {
        let member = member.map(|(LocalMember(node), soundness)| (node, soundness));
        if let Some((node, _)) = &member {
            node.on_new_leader.get_or_init(|| {
                let attempts = Arc::downgrade(&self.requester.attempts);
                Box::new(move || attempts.upgrade().iter().for_each(|it| it.requests.retry_all()))
            });
        }
        self.leader_cache.set_member(member);
    }

    /// Tells the client what the other nodes say of the group.
    pub fn hear(&self, leader_hint: LeaderHint) {
        if self.leader_cache.hear(leader_hint) {
            self.requester.attempts.requests.retry_all();
        }
    }

    /// Whether this node's member, or else another node, names a leader.
    pub fn has_leader(&self) -> bool {
        self.leader().is_some()
    }

    /// That leader, with its term.
    pub fn leader(&self) -> Option<(Term, PeerId)> {
        self.leader_cache.known_leader()
    }

    /// Drives the reader of the group's change feed. The owner must call this several times per second.
    pub fn tend(&self, now: Instant) {
        self.context.pauses.last_end(Instant::now());
        self.relay.tend(now);
    }

    /// Executes `ops` atomically and at most once. A `batch` tells their clients apart. `done` must not block.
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

    /// Like [`submit`](Self::submit), for a request that the node of a gateway answers only after it has reached all
    /// other groups. That node may be cut off from one of them, so a slow request is also sent through other nodes.
    ///
    /// If the request is not deduplicated, each of those nodes executes it. It is then sent through them only if the
    /// [hint](LeaderHint::is_cut_off) shows a cut link.
    #[doc(hidden)]
    pub fn submit_for_all_groups(
        &self,
        request: ServiceRequest,
        is_deduplicated: bool,
        done: impl FnOnce(Result<RequestOutcome, ExecuteError>) + Send + 'static,
    ) {
        let mut request = PendingRequest::new(request, Box::new(done));
        request.involves_other_groups = true;
        request.is_deduplicated = is_deduplicated;
        self.requester.attempts.add(request);
    }

    /// Calls `done` once this node's listeners have the news of every write that the group has answered
    /// before this call.
    pub fn catch_up(&self, done: CaughtUp) {
        self.relay.catch_up_with(&self.requester, Box::new(|entry| done(entry.map(drop))));
    }

    /// Makes a [drain](Self::drain) fetch the news for this node's subscribers, even if the client was never tended.
    #[doc(hidden)]
    pub fn count_subscribers(&self) {
        self.relay.count_subscribers();
    }

    /// Tells the client that its group has been removed from the cluster. The listeners either get the group's last
    /// events, or are told that they have missed some. They get no events after `done` is called. `done` must not
    /// block.
    pub fn drain(&self, done: impl FnOnce() + Send + 'static) {
        let Some(drain) = self.relay.begin_drain() else { return done() };
        self.catch_up(Box::new(move |result| {
            drain.end(result.is_ok());
            done();
        }));
    }

    /// Fails all pending requests, and rejects further ones. A second call does nothing.
    pub fn close(&self) {
        self.requester.close();
        self.leader_cache.set_member(None);
        self.relay.close();
    }
}

#[cfg(test)]
mod catch_up_tests;
#[cfg(test)]
mod deadline_tests;
#[cfg(test)]
mod tests;
