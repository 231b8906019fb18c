//! The builds that the nodes run during an upgrade, and the leaders' attempts to raise the feature
//! level.

use std::collections::BTreeMap;
use std::time::Instant;

use oarlock_kvserver::{Level, LevelRound};
use oarlock_raft::{EntryId, PeerId};

use crate::cluster::event::RoundId;

/// The build of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Build {
    /// The highest feature level that the build supports.
    pub(crate) level: Level,
    /// Whether the operator wants to downgrade the node at its next start.
    pub(crate) is_downgrading: bool,
    /// When the node last offered a level above 1 to a leader.
    pub(crate) offered_at: Option<Instant>,
}

impl Build {
    pub(crate) fn of(level: Level) -> Self {
        Self { level, is_downgrading: false, offered_at: None }
    }
}

/// The progress of an upgrade.
#[derive(Debug, Default)]
pub(crate) struct Upgrade {
    /// The latest round of each node that has led.
    pub(crate) rounds: BTreeMap<PeerId, (RoundId, LevelRound)>,
    /// The log entries that any leader has appended to raise the feature level, whether or not they were committed.
    /// Once there is one, no node may be downgraded.
    pub(crate) raises: Vec<EntryId>,
    /// The number of requests whose answers depend on the level.
    pub(crate) probe_count: u64,
}
