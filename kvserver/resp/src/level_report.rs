//! A node's report of its version and feature levels, and the messages that explain which nodes
//! prevent a higher level.

use oarlock_keyspace::Level;
use oarlock_raft::PeerId;
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

/// A node's version and levels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LevelReport {
    /// The version of the node's build.
    pub version: String,
    /// The highest level that the build knows.
    pub highest: Level,
    /// The highest feature level that the operator allows this node to agree to (`--hold-level`).
    pub hold: Option<Level>,
    /// The level of the node's state.
    pub level: Level,
}

impl Wire for LevelReport {}

impl LevelReport {
    /// The report of a node of this build.
    #[doc(hidden)]
    pub fn new(hold: Option<Level>, level: Level) -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), highest: Level::HIGHEST, hold, level }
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
