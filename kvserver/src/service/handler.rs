//! Answers the methods named `Kv.…`, which clerks and the front ends of other nodes call. Nothing here waits: the thread
//! that gets the answers replies.

use std::sync::Arc;

use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{ReplySlot, Service, UnknownMethod};

use crate::service::messages::{KV_CLOCK, KV_REQUEST, KV_STATUS, KvCall};
use crate::service::node::{Node, Route};

/// Answers clerks, and the clients of other nodes.
pub(crate) struct KvService {
    pub(crate) node: Arc<Node>,
    /// Whether requests that come to a follower go on to the leader.
    pub(crate) forward: bool,
}

impl Service for KvService {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method == KV_REQUEST.name {
            match codec::decode(args) {
                Ok(call) => self.request(call, reply),
                // Not answered: the sender is of another build.
                Err(error) => log::warn!(target: "CLNT", "{method}: {error}"),
            }
        } else if method == KV_STATUS.name {
            answer(reply, &self.node.status());
        } else if method == KV_CLOCK.name {
            answer(reply, &self.node.time.report());
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }

    /// A call takes one step of the rules, or a call to the leader. The applier fills the slot, and holds no lock
    /// meanwhile that other threads wait for.
    fn is_prompt(&self) -> bool {
        true
    }
}

impl KvService {
    fn request(&self, mut call: KvCall, reply: ReplySlot) {
        if self.forward
            && call.forwarded.is_none()
            && let (_, leader) = self.node.replicated.leader()
            && let Route::Peer(leader) = self.node.route_to(leader)
        {
            // The leader's reply is this node's, byte for byte.
            call.set_forwarded();
            match codec::encode(&call) {
                Ok(args) => leader.start(call.method(), args, reply),
                Err(error) => log::warn!(target: "CLNT", "a call that came cannot go on: {error}"),
            }
            return;
        }
        let call = Arc::new(call);
        // A write is encoded at once; what it was made of need not wait for the applier.
        let kept = call.is_read().then(|| Arc::clone(&call));
        self.node.execute_here(call, move |outcome| {
            answer(reply, &outcome);
            drop(kept);
        });
    }
}

fn answer<T: Wire>(reply: ReplySlot, value: &T) {
    match codec::encode(value) {
        Ok(bytes) => reply.reply(bytes),
        // Answers are bounded far below the codec's limit.
        Err(error) => log::error!(target: "CLNT", "a reply cannot be encoded: {error}"),
    }
}
