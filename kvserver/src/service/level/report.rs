//! The RPC that asks a node for its version and feature levels.

use std::time::Instant;

pub(crate) use oarlock_front_end::LevelReport;
use oarlock_rpc::codec;
use oarlock_rpc::{Call, End, Method};

use crate::service::messages::KV_STATUS;

/// The method that asks a member for its [`LevelReport`].
pub(crate) const KV_LEVEL: Method = Method::urgent("Kv.Level");

/// A question for a node's [`LevelReport`], whose answer has not been read yet.
#[derive(Debug)]
pub struct LevelQuestion {
    /// The call of `Kv.Status`, which every release supports. A node of the first release does not know `Kv.Level`, and
    /// a call of an unknown method looks like a lost call. If only this call gets a reply, the node is old rather than
    /// down.
    status: Call,
    level: Call,
}

impl LevelQuestion {
    /// Asks the node at `end`, without waiting.
    pub fn ask(end: &dyn End) -> Self {
        Self {
            status: end.inquire(KV_STATUS, Vec::new()),
            level: end.inquire(KV_LEVEL, Vec::new()),
        }
    }

    /// Waits for the node's report. Returns `None` if the node has not answered by `deadline`.
    pub fn wait_until(self, deadline: Instant) -> Option<LevelReport> {
        if let Some(bytes) = self.level.wait_until(deadline).ok()? {
            return codec::decode(&bytes).ok();
        }
        self.status.wait_until(deadline).ok().flatten().map(|_| LevelReport::of_first_release())
    }
}
