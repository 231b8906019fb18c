//! The answers to a request, as its client's session keeps them.

use oarlock_keyspace::{Answer, Answers};
use oarlock_rpc::codec;
use oarlock_sessions::table::CachedAnswer;

#[derive(Clone, Debug)]
pub(super) struct KeptAnswers(pub(super) Answers);

/// The memory that `answers` count for.
pub(super) fn cost_bytes(answers: &Answers) -> usize {
    answers.0.iter().map(Answer::cost_bytes).sum()
}

impl CachedAnswer for KeptAnswers {
    fn cost_bytes(&self) -> usize {
        cost_bytes(&self.0)
    }

    fn encode(&self) -> Vec<u8> {
        codec::encode(&self.0).expect("kept answers are far smaller than the codec's limit")
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        codec::decode(bytes).map(Self).map_err(|error| error.to_string())
    }
}
