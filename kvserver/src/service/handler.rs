//! Serves the methods named `Kv.…`, which clerks and the clients of other nodes call.
//!
//! Nothing here blocks. The thread that receives a request's answers also sends the reply.

use std::sync::Arc;

use oarlock_front_end::resp::{Forwarder, ReplyBudget};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::MemoryMeter;
use oarlock_rpc::{Completion, End, Service, UnknownMethod};

use crate::service::capacity::KV_CAPACITY;
use crate::service::feed_poll::{FeedPoll, KV_FEED_POLL};
use crate::service::level::report::KV_LEVEL;
use crate::service::messages::{
    AnyLength, KV_CLOCK, KV_LONG_REQUEST, KV_REQUEST, KV_STATUS, KvCall, KvReply,
};
use crate::service::node::{Node, Route};
use crate::service::request::ServiceRequest;
use crate::service::waits::Waits;
use crate::service::waits::messages::KV_WAIT;
use crate::service::workload::KV_WORKLOAD;

/// The server side of the key-value service.
pub(crate) struct KvService {
    pub(crate) node: Arc<Node>,
    /// Whether a follower forwards requests to the leader. Otherwise it replies `NotLeader`.
    pub(crate) forward: bool,
    pub(crate) waits: Waits,
}

impl Service for KvService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == KV_REQUEST.name {
            match codec::decode(args) {
                Ok(call) => self.serve(call, reply),
                // The sender is probably an incompatible build, and gets no reply.
                Err(error) => {
                    log::warn!(target: "CLNT", "ignored the call {method}, which cannot be read: {error}");
                }
            }
        } else if method == KV_LONG_REQUEST.name {
            let call = self
                .node
                .limits
                .takes_request_of(args.len())
                .then(|| codec::decode_as::<AnyLength, _>(args));
            match call {
                Some(Ok(call)) => self.serve(call, reply),
                _ => answer(reply, KvReply::TooLarge),
            }
        } else if method == KV_WORKLOAD.name {
            let is_throttled = budget_for(&self.node, &reply)
                .is_some_and(|(budget, forwarder)| budget.is_throttled(forwarder));
            answer(reply, self.node.workload().for_sender(is_throttled));
        } else if method == KV_CAPACITY.name {
            reply
                .complete(self.node.limits.capacity.own().and_then(|own| codec::encode(&own).ok()));
        } else if method == KV_WAIT.name {
            match codec::decode(args) {
                Ok(call) => self.waits.serve(&self.node, call, reply),
                Err(error) => {
                    log::warn!(target: "CLNT", "ignored the call {method}, which cannot be read: {error}");
                }
            }
        } else if method == KV_FEED_POLL.name {
            if let Ok(poll) = FeedPoll::decode(args) {
                poll.serve(&self.node, reply);
            }
        } else if method == KV_STATUS.name {
            answer(reply, self.node.status());
        } else if method == KV_CLOCK.name {
            answer(reply, self.node.queue.executor.timekeeper.report());
        } else if method == KV_LEVEL.name {
            answer(reply, self.node.level_manager.report());
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }

    fn peer_reply_meter(&self) -> Option<MemoryMeter> {
        Some(self.node.reply_budget.get()?.meter())
    }

    /// Returns true because no handler blocks. A handler makes one short call into Raft, or starts one RPC to the
    /// leader. The applier sends the reply later, and does not hold any lock that other threads wait for while it does
    /// so.
    fn is_prompt(&self) -> bool {
        true
    }
}

impl KvService {
    /// Forwards `call` to the leader if that is allowed, and otherwise executes it at this peer.
    fn serve(&self, call: KvCall, reply: Completion) {
        // This process has just resumed from a pause, so the call may have waited in the socket for a long time, and
        // its client may have given up. Reject it. A sender that is still waiting will retry.
        if self.node.pauses.has_just_woken() {
            return answer(reply, KvReply::Superseded);
        }

        if self.forward
            && call.forwarded.is_none()
            && let (_, leader) = self.node.replicated.leader()
            && let Route::Peer(leader) = self.node.route_to(leader)
        {
            return forward(&ServiceRequest::from(call.request), &*leader, reply);
        }

        let lacks_metadata = call.lacks_metadata();
        let request = Arc::new(ServiceRequest::from(call.request));
        let is_read = request.is_read();
        let budget = budget_for(&self.node, &reply);
        // The backlog is checked first, because that is cheapest. Only a leader throttles, so that a sender with a stale
        // route still gets `NotLeader`.
        if let Some((budget, forwarder)) = budget
            && budget.is_backlogged()
            && self.node.replicated.leader().1 == Some(self.node.me)
            && request.may_have_long_reply()
            && !budget.admit_request(forwarder, is_read)
        {
            return answer(reply, KvReply::Superseded);
        }

        // Dropping the last reference to a read request cancels it, so the callback keeps one. A write needs no such
        // reference: it is encoded when it is appended, and can be freed before it is applied.
        let pending_read = is_read.then(|| Arc::clone(&request));
        let budget = budget.map(|(budget, forwarder)| (Arc::clone(budget), forwarder));
        self.node.queue.submit(request, lacks_metadata, move |result| {
            answer_if_admitted(reply, result, |bytes| {
                budget
                    .is_none_or(|(budget, forwarder)| budget.admit_reply(forwarder, bytes, is_read))
            });
            drop(pending_read);
        });
    }
}

/// Sends a clerk's `request` on to the `leader`, whose reply goes back byte for byte.
fn forward(request: &ServiceRequest, leader: &dyn End, reply: Completion) {
    match request.encode_forwarded() {
        Ok(args) => leader.start(request.method(), args, reply),
        Err(error) => log::warn!(target: "CLNT", "a call cannot be forwarded: {error}"),
    }
}

/// The budget that limits `reply`, and its recipient. Returns `None` unless the caller is another node.
fn budget_for<'a>(node: &'a Node, reply: &Completion) -> Option<(&'a Arc<ReplyBudget>, Forwarder)> {
    node.reply_budget.get().zip(reply.peer().map(Forwarder::Node))
}

fn answer<T: Wire>(reply: Completion, value: T) {
    answer_if_admitted(reply, value, |_| true);
}

/// Replies with `value` if `admit` accepts its encoded size. Otherwise replies `Superseded`, which makes the sender
/// retry.
fn answer_if_admitted<T: Wire>(reply: Completion, value: T, admit: impl FnOnce(usize) -> bool) {
    let encoded = codec::encode(&value);
    // The network makes another copy, and a reply may be long.
    drop(value);
    match encoded {
        Ok(bytes) => {
            if admit(bytes.len()) {
                reply.reply(bytes);
            } else {
                reply.complete(codec::encode(&KvReply::Superseded).ok());
            }
        }
        // The limit on answers is far below the codec's limit, so this should not happen.
        Err(error) => log::error!(target: "CLNT", "a reply cannot be encoded: {error}"),
    }
}
