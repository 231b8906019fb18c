//! Keeps the answers to the last long command that were too large for its session.
//!
//! If the leader dies during a long command, its client sends the request again to the next leader. That peer has
//! executed the command too, and so can give the answers. They are no part of the state: a peer that lacks them says
//! that they are forgotten.

use oarlock_keyspace::{Answers, Keyspace, SizeLimits};
use oarlock_sessions::table::ClientId;

use super::kept_answers::cost_bytes;

/// One of several groups keeps this fraction of the longest reply, and so does a node with the least memory.
const REPLY_DIVISOR: usize = 6;

#[derive(Debug, Default)]
pub(super) struct LongAnswers(Option<Kept>);

#[derive(Debug)]
struct Kept {
    client: ClientId,
    number: u64,
    answers: Answers,
}

impl LongAnswers {
    pub(super) fn keep(
        &mut self,
        client: ClientId,
        number: u64,
        answers: &Answers,
        keyspace: &Keyspace,
    ) {
        let reply_bytes = keyspace.settings().size_limits().reply_bytes;
        let scarce_bytes =
            if keyspace.sharding().is_on { reply_bytes } else { SizeLimits::FLOOR.reply_bytes };
        if cost_bytes(answers) <= scarce_bytes / REPLY_DIVISOR + (reply_bytes - scarce_bytes) {
            self.0 = Some(Kept { client, number, answers: answers.clone() });
        }
    }

    /// Frees the answers, if `client` has said that it needs none below this number.
    pub(super) fn acknowledge(&mut self, client: ClientId, acked_below: u64) {
        self.0.take_if(|kept| kept.client == client && kept.number < acked_below);
    }

    pub(super) fn get(&self, client: ClientId, number: u64) -> Option<Answers> {
        let kept = self.0.as_ref().filter(|kept| (kept.client, kept.number) == (client, number));
        kept.map(|kept| kept.answers.clone())
    }
}
