//! What a node tells of its version and its levels, and the words for a node that holds the level.

use std::time::Instant;

use oarlock_keyspace::Level;
use oarlock_raft::PeerId;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Call, End, Method};
use serde::{Deserialize, Serialize};

use crate::service::messages::KV_STATUS;

/// The method that asks a member for its [`LevelReport`].
pub(crate) const KV_LEVEL: Method = Method::urgent("Kv.Level");

/// The version of the builds that do not know [`KV_LEVEL`].
const VERSION_WITHOUT_LEVELS: &str = "0.1.0";

/// A node's version and levels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LevelReport {
    /// The version of the node's build.
    pub version: String,
    /// The highest level that the build knows.
    pub highest: Level,
    /// The level above which the operator lets the node agree to no raise.
    pub hold: Option<Level>,
    /// The level of the node's state.
    pub level: Level,
}

impl Wire for LevelReport {}

impl LevelReport {
    /// The report of a node of this build.
    pub(crate) fn new(hold: Option<Level>, level: Level) -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), highest: Level::HIGHEST, hold, level }
    }

    /// The report that stands for a node of release 0.1.0, which answers other calls but gives no
    /// report.
    pub fn of_first_release() -> Self {
        let version = VERSION_WITHOUT_LEVELS.to_owned();
        Self { version, highest: Level::ONE, hold: None, level: Level::ONE }
    }

    /// The highest level to which the node agrees.
    pub fn offer(&self) -> Level {
        self.hold.map_or(self.highest, |hold| hold.min(self.highest))
    }

    /// Says which of `nodes` keep the level below `needed`, and what the operator can do about each.
    /// A node without a report has not answered. Returns `None` if all nodes offer `needed`.
    pub fn obstacles<'a>(
        needed: Level,
        nodes: impl IntoIterator<Item = (PeerId, Option<&'a Self>)>,
    ) -> Option<String> {
        let obstacle = |(id, report): (PeerId, Option<&Self>)| match report {
            None => Some(format!(
                "node {id} does not answer (start it, or if it is gone for good, type \
                 `oarlock member remove {id}`)"
            )),
            Some(Self { version, highest, .. }) if *highest < needed => {
                let release = needed.first_release().unwrap_or("the newest version");
                Some(format!("node {id} runs version {version} (upgrade it to {release})"))
            }
            Some(report) => (report.offer() < needed).then(|| {
                let hold = report.offer();
                format!("node {id} holds level {hold} (start it without `--hold-level`)")
            }),
        };

        let obstacles: Vec<String> = nodes.into_iter().filter_map(obstacle).collect();
        (!obstacles.is_empty()).then(|| obstacles.join("; "))
    }
}

/// A question for a node's [`LevelReport`], whose answer has not been read yet.
#[derive(Debug)]
pub struct LevelQuestion {
    /// An unknown method looks like a lost call. So a method that every release knows goes first,
    /// and tells an old node from one that is down.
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
