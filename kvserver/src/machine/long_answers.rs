//! Caches the results that are too large for the session table, until their clients acknowledge them.
//!
//! If the leader fails before it has replied, the client retries at the next leader. That replica has executed the
//! request too, so it can return the cached result. The cache is not part of the replicated state: a replica that lacks
//! a result replies that it is forgotten.

use std::collections::VecDeque;

use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::{Answers, Keyspace, SizeLimits};
use oarlock_sessions::table::ClientId;

use super::kept_answers::cost_bytes;

/// One of several groups keeps this fraction of the longest reply, and so does a node with the least memory.
const REPLY_DIVISOR: usize = 6;

/// The answers of so many requests are kept at most, so that searching them is quick.
const REQUESTS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct LongAnswers {
    /// The oldest first.
    kept: VecDeque<Kept>,
}

#[derive(Debug)]
struct Kept {
    client: ClientId,
    number: u64,
    answers: Answers,
    bytes: usize,
}

impl LongAnswers {
    /// Keeps the answers to the request `number` of `client`, if need be in place of the oldest ones.
    pub(super) fn keep(
        &mut self,
        client: ClientId,
        number: u64,
        answers: Answers,
        keyspace: &Keyspace,
    ) {
        let reply_bytes = keyspace.settings().size_limits().reply_bytes;
        let scarce_bytes =
            if keyspace.sharding().is_on { reply_bytes } else { SizeLimits::FLOOR.reply_bytes };
        let bytes_max = scarce_bytes / REPLY_DIVISOR + (reply_bytes - scarce_bytes);

        let bytes = cost_bytes(&answers);
        if bytes > bytes_max || NodeMistake::ForgetsLongReplies.is_made() {
            return;
        }
        self.kept.push_back(Kept { client, number, answers, bytes });
        while self.kept.len() > REQUESTS_MAX || self.bytes() > bytes_max {
            self.kept.pop_front();
        }
    }

    /// Frees the answers that `client` has said it needs no more: those below this number.
    pub(super) fn acknowledge(&mut self, client: ClientId, acked_below: u64) {
        self.kept.retain(|kept| kept.client != client || kept.number >= acked_below);
    }

    pub(super) fn get(&self, client: ClientId, number: u64) -> Option<Answers> {
        let kept = self.kept.iter().find(|kept| kept.client == client && kept.number == number)?;
        Some(kept.answers.clone())
    }

    fn bytes(&self) -> usize {
        self.kept.iter().map(|kept| kept.bytes).sum()
    }
}
