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

/// The cache owns the reply size limit divided by this number. In an unsharded store, only the minimum of that limit
/// (`SizeLimits::FLOOR`) is divided.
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

/// How much memory the cache may use.
struct Capacity {
    own_bytes: usize,
    /// Memory that is meant for the reply of a slow command, and is lent to the cache until the next one begins. A
    /// sharded store lends none, because another group may run a slow command at any time.
    lent_bytes: usize,
}

impl Capacity {
    fn new(keyspace: &Keyspace) -> Self {
        let reply_bytes = keyspace.settings().size_limits().reply_bytes;
        let divided_bytes =
            if keyspace.sharding().is_on { reply_bytes } else { SizeLimits::FLOOR.reply_bytes };
        Self { own_bytes: divided_bytes / REPLY_DIVISOR, lent_bytes: reply_bytes - divided_bytes }
    }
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
        let Capacity { own_bytes, lent_bytes } = Capacity::new(keyspace);
        let bytes_max = own_bytes + lent_bytes;

        let bytes = cost_bytes(&answers);
        if bytes > bytes_max || NodeMistake::ForgetsLongReplies.is_made() {
            return;
        }
        self.kept.push_back(Kept { client, number, answers, bytes });
        self.shrink_to(bytes_max);
    }

    /// Evicts the oldest results until the cache uses none of the memory that a slow command may need.
    pub(super) fn return_lent_memory(&mut self, keyspace: &Keyspace) {
        self.shrink_to(Capacity::new(keyspace).own_bytes);
    }

    fn shrink_to(&mut self, bytes_max: usize) {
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
