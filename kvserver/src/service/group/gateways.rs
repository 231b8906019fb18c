//! Executes a gateway's calls through a node's `GroupClient`, which makes a single attempt at the local replica or at
//! the leader.
//!
//! The node does not retry, because the gateway owns the session and retries its requests itself. The gateway calls the
//! leader's node if it can. Any other node forwards the call, so one broken link does not cut a gateway off from a
//! group.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use oarlock_front_end::listeners::change_feed::{FeedBatch, Selection};
use oarlock_front_end::listeners::interest::Interest;
use oarlock_keyspace::{Op, SizeLimits};
use oarlock_raft::PeerId;
use oarlock_rpc::{Completion, Lane, codec};
use oarlock_sessions::table::ClientId;
use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};

use super::GroupClient;
use crate::service::feed_poll::FeedPoll;
use crate::service::messages::{AnyLength, Forwarded, KvCall, KvReply, REQUEST_BYTES_MAX};
use crate::service::node::{Node, Route, decode};
use crate::service::request::ServiceRequest;
use crate::service::workload::{KV_WORKLOAD, Workload};

/// The largest factor by which an encoded request may exceed the size of the Redis commands that it was built from.
const ENCODING_FACTOR: usize = 2;

/// A front end counts each command as at least this many bytes towards the request size limit. That bounds the number
/// of operations in a valid request.
const COMMAND_BYTES_MIN: usize = 16;

/// Decodes a sequence of `T`, but keeps only its length.
pub struct Counted<T>(usize, PhantomData<T>);

impl<T> Counted<T> {
    /// Whether a front end could have put so many operations into one request.
    pub fn fits(&self, limits: SizeLimits) -> bool {
        self.0 <= limits.request_bytes.max(REQUEST_BYTES_MAX) / COMMAND_BYTES_MIN
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Counted<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(0, PhantomData))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Counted<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<T>()?.is_some() {
            self.0 += 1;
        }
        Ok(self)
    }
}

impl ServiceRequest {
    /// The size of the longest call that a gateway can make under these `limits`.
    pub fn call_bytes_max(limits: SizeLimits) -> usize {
        ENCODING_FACTOR * limits.request_bytes.max(REQUEST_BYTES_MAX)
    }

    /// Whether executing the request again does no harm.
    pub fn is_repeatable(&self) -> bool {
        self.is_read()
    }

    /// Whether the reply may be long.
    pub fn may_have_long_reply(&self) -> bool {
        self.method().lane == Lane::Bulk
    }

    /// Decodes the arguments of `Kv.Request` or `Kv.LongRequest`. Returns `None` if no front end could have produced
    /// them under these `limits`.
    pub fn from_call(args: &[u8], limits: SizeLimits) -> Option<Self> {
        // A decoded operation may take twenty times the memory of its encoding. So count the operations of a long call
        // before allocating them.
        type Outline = (Option<Forwarded>, ClientId, u64, u64, Counted<Op>);
        let has_few_ops =
            || codec::decode_as::<AnyLength, Outline>(args).is_ok_and(|it| it.4.fits(limits));
        let fits = args.len() <= REQUEST_BYTES_MAX
            || (args.len() <= Self::call_bytes_max(limits) && has_few_ops());
        fits.then(|| codec::decode_as::<AnyLength, KvCall>(args).ok())?
            .map(|call| call.request.into())
    }
}

impl GroupClient {
    /// Sends `request` to the leader once. `done` gets `None` if the call or its reply was lost, and must not block.
    pub fn attempt_once(
        &self,
        request: ServiceRequest,
        done: impl FnOnce(Option<KvReply>) + Send + 'static,
    ) {
        if self.context.pauses.has_just_woken() {
            return done(Some(KvReply::Superseded));
        }

        let (asked, route) = self.leader_cache.route();
        let leader_cache = Arc::downgrade(&self.leader_cache);
        let done = move |reply| match (reply, leader_cache.upgrade()) {
            // The hint identifies a replica, but a gateway knows only node ids.
            (Some(KvReply::NotLeader { leader }), Some(leader_cache)) => {
                leader_cache.on_miss(asked, leader);
                done(Some(KvReply::NotLeader { leader: leader.map(PeerId::node) }));
            }
            (reply, _) => done(reply),
        };
        match route {
            Route::Here(node) => {
                // Dropping the last reference to a read cancels it, so keep one until the reply arrives.
                let request = Arc::new(request);
                let pending_read = request.is_read().then(|| Arc::clone(&request));
                node.execute_here(request, move |reply| {
                    done(Some(reply));
                    drop(pending_read);
                });
            }
            Route::Peer(end) if end.is_connected() => {
                Node::execute_there(&*end, &request, done);
            }
            _ => done(Some(KvReply::NotLeader { leader: None })),
        }
    }

    /// Answers a gateway's `Kv.Workload` call, which asks whether the leader is busy with a slow command. This node
    /// answers on behalf of the leader. The reply `Working` tells the gateway not to count the current time towards its
    /// request timeouts.
    ///
    /// The node replies `Working` itself if `CLIENT PAUSE` is in effect (`is_paused`). It also does so while it
    /// transfers a large request or reply to or from the leader, because the gateway cannot observe that connection.
    ///
    /// `is_throttled` means that this node is deliberately delaying some of the gateway's requests (see
    /// `Workload::for_sender`). The node also delays a request while it waits for a slow command of another group,
    /// because it replies to a change of settings only when all groups have that change. The leader of this group may
    /// know nothing of that command.
    pub fn tell_workload(&self, is_paused: bool, is_throttled: bool, reply: Completion) {
        let is_delayed = is_throttled || self.context.is_working_long();
        let reply = Completion::new(move |bytes: Option<Vec<u8>>| {
            let workload = bytes.as_deref().and_then(decode::<Workload>);
            reply.complete(workload.and_then(|it| codec::encode(&it.for_sender(is_delayed)).ok()));
        });
        match self.leader_cache.route().1 {
            _ if is_paused => reply.complete(codec::encode(&Workload::Working).ok()),
            Route::Here(node) => reply.complete(codec::encode(&node.workload()).ok()),
            Route::Peer(end) if end.is_transferring() => {
                reply.complete(codec::encode(&Workload::Working).ok());
            }
            Route::Peer(end) => end.start(KV_WORKLOAD, Vec::new(), reply),
            Route::Nowhere => {}
        }
    }

    /// Serves a gateway's poll of the change feed, from the local replica if that is healthy, and otherwise from the
    /// leader. `question` is the encoded `FeedPoll`, `reader` identifies the gateway, and `interest` says which events
    /// the gateway wants.
    ///
    /// `done` receives a batch of events and the gateway's `Selection`. The batch may contain events outside that
    /// selection, so the caller must filter it. `done` must not block, and is dropped if no replica replies.
    pub fn read_feed(
        &self,
        question: &[u8],
        (reader, interest): (u64, Interest),
        done: impl FnOnce(&FeedBatch, &Selection) + Send + 'static,
    ) {
        let Ok(question) = FeedPoll::decode(question) else { return };
        let wants_changes = question.wants_changes;
        let selection = Arc::new(Selection { reader, interest, wants_changes });
        let selected = Arc::clone(&selection);
        if let Some(batch) =
            self.leader_cache.healthy_member().and_then(|node| question.read_applied(&node))
        {
            return done(&batch, &selected);
        }
        let done = move |batch: Option<FeedBatch>| {
            if let Some(batch) = batch {
                done(&batch, &selected);
            }
        };

        // A poll may name a log entry (`through`) that the replica must apply before it replies. Raft assumes that such
        // an entry is committed, and a gateway is not trusted to guarantee that. So this node fetches a read index from
        // the leader, and waits for that entry instead.
        let leader_cache = Arc::clone(&self.leader_cache);
        let ask = move |question: FeedPoll| match leader_cache.healthy_member() {
            Some(node) => question.ask_if_healthy(&node, Some(selection), done),
            None => question.ask(&leader_cache.route().1, done),
        };
        match question.through {
            None => ask(question),
            Some(_) => self.requester.attempts.ask_read_index(move |entry| {
                if let Ok(entry) = entry {
                    ask(FeedPoll { through: Some(entry), ..question });
                }
            }),
        }
    }
}
