//! Mutants: bugs that can be switched on, to show that the simulations find them.
//!
//! Some mutants are compiled into the product's own code, behind the Cargo feature `mistakes`. Those are the bugs in
//! the Raft algorithm, in sharding, and in the rest of a node. The mutants of storage and of the key-value service are
//! implemented in the simulation itself.

use std::fmt;
use std::str::FromStr;

use oarlock_storage::SimUnmade;

use crate::nodes::features::Features;

/// A bug that is deliberately enabled for a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A bug in Raft's rules. It is active only in a process that was started with
    /// [its environment variable](Self::environment).
    #[cfg(feature = "mistakes")]
    Raft(oarlock_raft::Mistake),
    /// A bug in storage or in the key-value service.
    Service(ServiceMutant),
    /// A bug in the migration of slots, or in the placement of replicas.
    #[cfg(feature = "mistakes")]
    Shards(oarlock_shards::Mistake),
    /// A bug in the parts of a node outside its replicas, such as the front end.
    #[cfg(feature = "mistakes")]
    Node(oarlock_kvserver::NodeMistake),
}

impl Mutant {
    /// Every mutant of this build that a simulation can find.
    pub fn all() -> Vec<Self> {
        let mut all = Vec::new();
        #[cfg(feature = "mistakes")]
        all.extend(oarlock_raft::Mistake::ALL.iter().copied().map(Self::Raft));
        all.extend(ServiceMutant::ALL.map(Self::Service));
        #[cfg(feature = "mistakes")]
        all.extend(
            oarlock_shards::Mistake::ALL
                .iter()
                .copied()
                .filter(|it| !it.is_of_labs())
                .map(Self::Shards),
        );
        #[cfg(feature = "mistakes")]
        all.extend(oarlock_kvserver::NodeMistake::ALL.iter().copied().map(Self::Node));
        all
    }

    /// Whether the mutant changes nothing in a run without job queues.
    pub(crate) fn needs_queues(self) -> bool {
        match self {
            Self::Service(mutant) => mutant.needs_queues(),
            #[cfg(feature = "mistakes")]
            Self::Shards(mistake) => mistake.needs_collections(),
            #[cfg(feature = "mistakes")]
            Self::Raft(_) | Self::Node(_) => false,
        }
    }

    /// For a mutant of the `nodes` simulation: the workloads, faults and environment with which the search for it runs.
    pub(crate) fn features(self) -> Option<Features> {
        match self {
            #[cfg(feature = "mistakes")]
            Self::Node(mistake) => Some(crate::nodes::mutant_features::features_for(mistake)),
            _ => None,
        }
    }

    /// Switches a mutant of whole nodes on, for this process.
    pub(crate) fn switch_on_for_nodes(self) {
        match self {
            #[cfg(feature = "mistakes")]
            Self::Node(mistake) => mistake.make(),
            _ => panic!("{self} is not a mutant of the `nodes` simulation"),
        }
    }

    /// The name and value of the environment variable that switches the mutant on, if it needs one.
    pub fn environment(self) -> Option<(&'static str, String)> {
        #[cfg(feature = "mistakes")]
        if let Self::Raft(_) = self {
            return Some((oarlock_raft::MISTAKE_VARIABLE, self.to_string()));
        }
        None
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            #[cfg(feature = "mistakes")]
            Self::Raft(name) => write!(f, "{name:?}"),
            Self::Service(name) => write!(f, "{name:?}"),
            #[cfg(feature = "mistakes")]
            Self::Shards(name) => write!(f, "{name:?}"),
            #[cfg(feature = "mistakes")]
            Self::Node(name) => write!(f, "{name:?}"),
        }
    }
}

impl FromStr for Mutant {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let all = Self::all();
        all.iter().copied().find(|mutant| mutant.to_string() == name).ok_or_else(|| {
            let names: Vec<String> = all.iter().map(Self::to_string).collect();
            format!("no such mutant; this build has {}", names.join(", "))
        })
    }
}

/// A bug in storage or in the key-value service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceMutant {
    /// A file is created or renamed without a sync of its directory.
    NoDirectorySync,
    /// A write to the log is acknowledged without a sync.
    NoLogSync,
    /// A snapshot is made current without a sync.
    NoSnapshotSync,
    /// A request that arrives twice is executed twice.
    AppliesDuplicates,
    /// Snapshots do not record which requests were executed.
    SnapshotWithoutSessions,
    /// A clerk retries a request under a new sequence number.
    RetriesUnderNewNumber,
    /// Any peer serves reads from its local state, leader or not.
    ReadsFromAnyPeer,
    /// A leader measures times to live by its wall clock.
    ExpiresByWallClock,
    /// A leader timestamps entries with its own wall clock, without comparing it with the clocks of the other members.
    TrustsOwnClock,
    /// A leader raises the feature level without the answers of the learners.
    RaisesWithoutLearners,
    /// A leader counts a member's answer to an earlier round.
    RaisesByOldAnswers,
    /// A new build sends batches before the feature level is raised.
    BatchesBeforeRaise,
    /// A restarted node replays its log at the highest feature level that it supports.
    ReplaysByHighestLevel,
    /// Snapshots do not record the feature level.
    SnapshotWithoutLevel,
    /// A pop creates no lease.
    PopsWithoutLease,
    /// A blocked client registers for wake-ups only after its first check has found the queue empty. It misses a job
    /// that arrives in between.
    JoinsAfterProbe,
    /// A blocked client that was woken for a job, and gives up while its request is in flight, does not wake the next
    /// blocked client.
    LeavesWithItsTurn,
    /// A blocked client checks for a job by sending its pop through the log, instead of using a read.
    ProbesByWriting,
}

impl ServiceMutant {
    /// All variants. They need no Cargo feature.
    pub const ALL: [Self; 18] = [
        Self::NoDirectorySync,
        Self::NoLogSync,
        Self::NoSnapshotSync,
        Self::AppliesDuplicates,
        Self::SnapshotWithoutSessions,
        Self::RetriesUnderNewNumber,
        Self::ReadsFromAnyPeer,
        Self::ExpiresByWallClock,
        Self::TrustsOwnClock,
        Self::RaisesWithoutLearners,
        Self::RaisesByOldAnswers,
        Self::BatchesBeforeRaise,
        Self::ReplaysByHighestLevel,
        Self::SnapshotWithoutLevel,
        Self::PopsWithoutLease,
        Self::JoinsAfterProbe,
        Self::LeavesWithItsTurn,
        Self::ProbesByWriting,
    ];

    /// Whether the mutant shows only during or after an upgrade.
    pub(crate) fn needs_upgrade(self) -> bool {
        matches!(
            self,
            Self::RaisesWithoutLearners
                | Self::RaisesByOldAnswers
                | Self::BatchesBeforeRaise
                | Self::ReplaysByHighestLevel
                | Self::SnapshotWithoutLevel
        ) || self.needs_queues()
    }

    /// Whether the mutant changes nothing in a run without job queues.
    pub(crate) fn needs_queues(self) -> bool {
        matches!(
            self,
            Self::PopsWithoutLease
                | Self::JoinsAfterProbe
                | Self::LeavesWithItsTurn
                | Self::ProbesByWriting
        )
    }

    /// The syncs that the simulated disk ignores under this mutant.
    pub(crate) fn ignored_syncs(self) -> Option<SimUnmade> {
        match self {
            Self::NoDirectorySync => Some(SimUnmade::OfDirectories),
            Self::NoLogSync => Some(SimUnmade::OfFiles("wal-")),
            Self::NoSnapshotSync => Some(SimUnmade::OfFiles("snapshot-")),
            _ => None,
        }
    }
}
