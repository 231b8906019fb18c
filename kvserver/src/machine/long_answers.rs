//! Caches the results that are too large for the session table, until their clients acknowledge them.
//!
//! If the leader fails before it has replied, the client retries at the next leader. That replica has executed the
//! request too, so it can return the cached result. The cache is not part of the replicated state, so a replica may
//! lack a result. It then refuses the retry with `Refused::Forgotten`.

use std::collections::VecDeque;

use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::{Answers, Keyspace, SizeLimits};
use oarlock_sessions::table::ClientId;

use super::kept_answers::cost_bytes;

/// The cache's size limit is the reply size limit divided by this number. That formula applies in a sharded store, and
/// whenever the reply size limit is at its minimum (`SizeLimits::FLOOR`).
///
/// In an unsharded store, only that minimum is divided. The amount by which the reply size limit exceeds the minimum is
/// added to the cache's limit in full.
const REPLY_DIVISOR: usize = 6;

/// The limit on cached requests, which keeps the linear search fast.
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
    /// Caches the results of the request `number` of `client`, and evicts the oldest results if necessary.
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

    /// Frees the results that `client` has acknowledged: those of its requests below `acked_below`.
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
