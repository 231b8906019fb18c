//! A node's client of a group other than the first, whether or not the node has a member of it.
//!
//! The client outlasts the node's members. So a request, a waiter or a subscriber notices nothing when
//! a replica arrives at this node or leaves it.

mod leader_cache;

use std::io;
use std::sync::Arc;
use std::time::Instant;

use oarlock_keyspace::{Batch, Op};

use self::leader_cache::LeaderCache;
pub use self::leader_cache::{LeaderHint, Soundness};
use super::client::LocalClient;
use super::node::EndTo;
use super::relay::Relay;
use super::request::{RequestOutcome, ServiceRequest};
use super::requester::Requester;
use crate::error::{CaughtUp, Done, ExecuteError};

/// Executes operations at one group. Any number of threads may do so at once.
pub struct GroupClient {
    leader_cache: Arc<LeaderCache>,
    requester: Requester,
    relay: Arc<Relay>,
}

impl GroupClient {
    /// Starts a client of `group` at the node whose client of the first group is `first`. `end_to` gives
    /// the way to a replica of the group on another node.
    pub fn start(group: u64, first: &LocalClient, end_to: EndTo) -> io::Result<Self> {
        let timeout = first.requester.attempts.requests.timeout;
        let leader_cache = Arc::new(LeaderCache::new(group, end_to));
        let resolver = Box::new(Arc::clone(&leader_cache));
        let level = Arc::clone(&first.requester.attempts.level);
        let long_work = Arc::clone(&first.node.workload.long_work);
        let requester = Requester::start(
            format!("group{group}-requests"),
            resolver,
            level,
            long_work,
            Arc::clone(&first.node.pauses),
            timeout,
        )?;
        let relay = Relay::new(Box::new(Arc::clone(&leader_cache)), first.listeners(), timeout);
        Ok(Self { leader_cache, requester, relay })
    }

    /// Tells the client of this node's member of the group, or that there is none.
    pub fn set_member(&self, member: Option<(&LocalClient, Soundness)>) {
        if let Some((client, _)) = member {
            client.node.on_new_leader.get_or_init(|| {
                let attempts = Arc::downgrade(&self.requester.attempts);
                Box::new(move || attempts.upgrade().iter().for_each(|it| it.requests.retry_all()))
            });
        }
        self.leader_cache
            .set_member(member.map(|(it, soundness)| (Arc::clone(&it.node), soundness)));
    }

    /// Tells the client what the other nodes say of the group.
    pub fn hear(&self, leader_hint: LeaderHint) {
        if self.leader_cache.hear(leader_hint) {
            self.requester.attempts.requests.retry_all();
        }
    }

    /// Keeps the group's news flowing. The owner must call this several times a second.
    pub fn tend(&self, now: Instant) {
        self.relay.tend(now);
    }

    /// Like [`LocalClient::execute_shared`], or without a `batch` like [`LocalClient::execute_with`].
    pub fn execute(&self, ops: Vec<Op>, batch: Option<Batch>, done: Done) {
        self.requester.attempts.execute(ops, batch, done);
    }

    /// Like [`LocalClient::submit`].
    pub fn submit(
        &self,
        request: ServiceRequest,
        done: impl FnOnce(Result<RequestOutcome, ExecuteError>) + Send + 'static,
    ) {
        self.requester.attempts.submit(request, Box::new(done));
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

    /// Tells the client that its group has left the cluster. The listeners get the group's last news, or
    /// else are told that they have missed some. They get none after `done` was called, which must not block.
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
mod tests;
