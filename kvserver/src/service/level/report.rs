//! The RPC that asks a node for its version and feature levels.

use std::time::Instant;

pub(crate) use oarlock_front_end::LevelReport;
use oarlock_rpc::codec;
use oarlock_rpc::{Call, End, Method};

/// The method that asks a member for its [`LevelReport`].
pub(crate) const KV_LEVEL: Method = Method::urgent("Kv.Level");

/// A question for a node's [`LevelReport`], whose answer has not been read yet.
#[derive(Debug)]
pub struct LevelQuestion(Call);

impl LevelQuestion {
    /// Asks the node at `end`, without waiting.
    pub fn ask(end: &dyn End) -> Self {
        Self(end.inquire(KV_LEVEL, Vec::new()))
    }

    /// Waits for the node's report. Returns `None` if the node has not answered by `deadline`.
    pub fn wait_until(self, deadline: Instant) -> Option<LevelReport> {
        codec::decode(&self.0.wait_until(deadline).ok()??).ok()
    }
}
