//! The results of a request, in the form in which the session table caches them.

use oarlock_keyspace::{Answer, Answers};
use oarlock_rpc::codec;
use oarlock_sessions::table::CachedAnswer;

#[derive(Clone, Debug)]
pub(super) struct KeptAnswers(pub(super) Answers);

/// The size that `answers` count for in the session table's limits.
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
