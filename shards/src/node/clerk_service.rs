//! Answers the clerks of `oarlock-kvserver`, as `oarlock put` and `oarlock lock` use them, which know of one group only.
//!
//! A call goes to the first group. If there are several, that turns it away with the index of its entry, and its session
//! gives the same index to every repetition, at any node. Under this number the call is routed, and counts once by the
//! sessions that move with the slots.

use std::sync::Arc;

use oarlock_kvserver::{Answer, ExecuteError, KV_REQUEST, KvCall, KvReply, OpError, Request};
use oarlock_rpc::{ReplySlot, Service, UnknownMethod, codec};

use super::router::Router;
use crate::sessions::Numbering;

/// A reply that turns a call away is no longer than this.
const TURNED_AWAY_BYTES_MAX: usize = 64;

pub(super) struct ToClerks {
    pub(super) first: Arc<dyn Service>,
    pub(super) router: Router,
}

impl Service for ToClerks {
    fn handle(&self, method: &str, args: &[u8], slot: ReplySlot) -> Result<(), UnknownMethod> {
        if method != KV_REQUEST.name {
            return self.first.handle(method, args, slot);
        }
        let (router, call) = (self.router.clone(), args.to_vec());
        let on_reply = move |reply: Option<Vec<u8>>| match reply.as_deref().and_then(turned_away_at)
        {
            None => slot.complete(reply),
            Some(index) => {
                if let Ok(KvCall { request, .. }) = codec::decode(&call) {
                    route(&router, request, index, slot);
                }
            }
        };
        self.first.handle(method, args, ReplySlot::new(on_reply))
    }
}

fn turned_away_at(reply: &[u8]) -> Option<u64> {
    let reply = (reply.len() <= TURNED_AWAY_BYTES_MAX).then(|| codec::decode(reply))?;
    let Ok(KvReply::Answers(answers)) = reply else { return None };
    let [Answer::Error(OpError::NotRouted), Answer::Integer(index)] = *answers else { return None };
    Some(index.unsigned_abs())
}

fn route(router: &Router, request: Request, index: u64, slot: ReplySlot) {
    let (id, all) = (Numbering::new(request.client.nonce).next(index), 0..request.ops.len());
    let done = move |result| {
        let reply = match result {
            Ok(answers) => KvReply::Answers(answers),
            Err(ExecuteError::TooLarge) => KvReply::TooLarge,
            Err(ExecuteError::NoSpace) => KvReply::NoSpace,
            Err(ExecuteError::UnknownResult { id, .. }) => {
                KvReply::Unknown { id: id.unwrap_or_default() }
            }
            Err(_) => KvReply::NotLeader { leader: None },
        };
        slot.complete(codec::encode(&reply).ok());
    };
    router.route(request.ops, &[all], Some(id), Box::new(done));
}
