//! Serves the clerks of `oarlock-kvserver`, which know nothing of groups. `oarlock put` and
//! `oarlock lock` use such clerks.
//!
//! A clerk's call is first sent to group 1. If the cluster has several groups, group 1 logs the call without executing
//! it, and replies with a rejection that contains the index of that log entry. Group 1 caches this reply in the clerk's
//! session, so every retry gets the same index, at any node. The index can therefore serve as a request id.
//!
//! This node then sends the call, with that request id, to the group that owns the call's slot. That group detects
//! duplicates with a session table whose entries migrate together with their slots.

use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::sharding::{RequestOutcome, ServiceRequest};
use oarlock_kvserver::{ExecuteError, KV_REQUEST, KvCall, KvReply};
use oarlock_rpc::{Completion, Service, UnknownMethod, codec};

use super::origin::{OnResult, Origin};
use super::{Atomicity, Router};
use crate::sessions::Numbering;

/// The maximum size of the reply with which group 1 rejects a call because the cluster has several groups. A longer
/// reply is passed on to the clerk without being decoded.
const REJECTION_BYTES_MAX: usize = 64;

pub(in crate::node) struct ClerkService {
    /// The first group's own service for clerks.
    pub(in crate::node) first: Arc<dyn Service>,
    pub(in crate::node) router: Router,
}

impl Service for ClerkService {
    fn handle(&self, method: &str, args: &[u8], slot: Completion) -> Result<(), UnknownMethod> {
        if method != KV_REQUEST.name {
            return self.first.handle(method, args, slot);
        }

        let router = self.router.clone();
        let call = args.to_vec();
        let admitted_at = Instant::now();
        let on_reply = move |reply: Option<Vec<u8>>| {
            let Some(index) = reply.as_deref().and_then(index_of_rejection) else {
                return slot.complete(reply);
            };
            if let Ok(KvCall { request, .. }) = codec::decode(&call) {
                route(&router, request.into(), index, admitted_at, slot);
            }
        };
        self.first.handle(method, args, Completion::new(on_reply))
    }
}

/// If `reply` rejects a call because there are several groups, the log index that it carries.
fn index_of_rejection(reply: &[u8]) -> Option<u64> {
    if reply.len() > REJECTION_BYTES_MAX {
        return None;
    }
    let Ok(KvReply::Answers(answers)) = codec::decode(reply) else { return None };
    match RequestOutcome::from_answers(answers) {
        RequestOutcome::NotRouted { index } => Some(index),
        _ => None,
    }
}

/// Executes `request` with `index` as its request number, and replies to the clerk. A request without a batch is
/// executed as one transaction.
fn route(
    router: &Router,
    request: ServiceRequest,
    index: u64,
    admitted_at: Instant,
    slot: Completion,
) {
    let request_id = Numbering::new(request.client.nonce).next(index);
    let ops = request.action.into_ops();
    let atomicity = request.batch.map_or_else(|| Atomicity::whole(&ops), Atomicity::Batch);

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
    let done = OnResult::Whole(Box::new(done));
    router.route(
        ops,
        atomicity,
        Origin {
            id: Some(request_id),
            callers: request.callers,
            admitted_at: Some(admitted_at),
            done,
        },
    );
}
