//! The parameters of one run. Each seed draws its own.

use std::time::Duration;

use oarlock_kvserver::{KvMachine, Level};
use oarlock_raft::Options;
use oarlock_shards::GroupId;
use oarlock_shards::rules::GroupView;
use oarlock_sync::random::SplitMix64;

use crate::engine::network::NetworkConfig;
use crate::engine::random::{Draw, millis, secs};

/// The hash slots are divided into this many equal ranges (*shards*), which are always migrated as a whole. That keeps
/// the number of migrations per change small.
pub(super) const SHARDS: u16 = 12;
/// The clients use this many keys.
pub(super) const KEYS: usize = 24;
/// The number of clients that send requests all the time. The remaining clients write only to slots that a migration is
/// currently copying.
pub(super) const STEADY_CLIENTS: usize = 2;
pub(super) const CLIENTS: usize = 4;
/// The clocks of the stores run this many times as fast as the simulation's clock. That makes the leases of popped jobs
/// short enough to expire during a slot migration.
pub(super) const CLOCK_SPEED: u32 = 5;
/// A call that has had no reply for this long has failed.
pub(super) const CALL_TIMEOUT: Duration = millis(1_500);

/// A fault that can hit a node.
#[derive(Clone, Copy, Debug)]
pub(super) enum FaultKind {
    Kill,
    PowerCut,
    Isolate,
    Partition,
    /// The node receives no log entries of group 1, which holds the controller's plan of where replicas belong. The
    /// node's copy of that plan becomes stale. Meanwhile, the node is made the leader of its other groups, so that it
    /// acts on the stale plan.
    Lag,
    /// The node starts again without the folder of one group.
    LoseFolder,
    /// The node starts again with an empty directory.
    LoseDirectory,
    /// The node never starts again.
    Vanish,
}

impl FaultKind {
    const ALL: [Self; 8] = [
        Self::Kill,
        Self::PowerCut,
        Self::Isolate,
        Self::Partition,
        Self::Lag,
        Self::LoseFolder,
        Self::LoseDirectory,
        Self::Vanish,
    ];
}

#[derive(Clone, Debug)]
pub(super) struct RunConfig {
    /// How many nodes bootstrap the cluster.
    pub(super) size: u64,
    /// How many zones there are. With 0, the nodes have no zone.
    pub(super) zones: u64,
    pub(super) replace_after: Duration,
    /// The longest time between two runs of a node's periodic work: managing its replicas (the supervisor) and polling
    /// the other nodes (the report collector).
    pub(super) tick_interval_max: Duration,
    /// With 1, a page holds a single record.
    pub(super) page_bytes: u32,
    pub(super) snapshot_log_bytes: u64,
    /// For how many clients a group has sessions.
    pub(super) sessions_max: usize,
    /// Whether the clients also work on job queues.
    pub(super) has_queues: bool,
    /// The longest duration of a write of a log.
    pub(super) write_max: Duration,
    pub(super) network: NetworkConfig,
    pub(super) faults: FaultConfig,
    /// The longest time between two commands of the administrator.
    pub(super) command_interval_max: Duration,
    /// The share of slot migrations that the administrator cancels at once.
    pub(super) cancel_permille: u64,
}

#[derive(Clone, Debug)]
pub(super) struct FaultConfig {
    pub(super) interval_max: Duration,
    /// The list from which the kind of each fault is drawn at random. A kind that occurs several times is more likely,
    /// and a kind that is missing never happens in this run.
    pub(super) kinds: Vec<FaultKind>,
    /// The probability, in permille, that a step of a migration or of a replica move is immediately followed by a
    /// fault.
    pub(super) after_step_permille: u64,
    /// The share of calls that arrive once more, seconds later.
    pub(super) late_copy_permille: u64,
    /// Whether a loss may leave a group without a majority.
    pub(super) may_lose_majority: bool,
}

impl RunConfig {
    /// Changing the order of the draws changes every seed's run.
    pub(super) fn random(random: &mut SplitMix64) -> Self {
        let mut kinds = vec![FaultKind::Kill];
        for kind in FaultKind::ALL {
            kinds.extend(std::iter::repeat_n(kind, random.pick(&[0, 1, 1, 3])));
        }
        let may_lose_majority = random.permille(120);
        kinds.extend(std::iter::repeat_n(
            FaultKind::LoseFolder,
            if may_lose_majority { 8 } else { 0 },
        ));
        let faults = FaultConfig {
            interval_max: secs(random.pick(&[2, 6, 15])),
            kinds,
            after_step_permille: random.pick(&[0, 100, 300]),
            late_copy_permille: random.pick(&[0, 200, 500]),
            may_lose_majority,
        };
        let network = NetworkConfig {
            lost_permille: random.pick(&[0, 0, 10, 50]),
            duplicated_permille: random.pick(&[0, 30, 100]),
            slow_permille: random.pick(&[0, 10, 50]),
            slow_delay_max: millis(random.pick(&[200, 700, 2000])),
            delay_max: millis(random.pick(&[1, 5, 30])),
            ..NetworkConfig::default()
        };

        // A job has 700 bytes.
        let has_queues = random.permille(300);
        let size_factor = if has_queues { 4 } else { 1 };

        Self {
            size: random.pick(&[3, 3, 4, 4, 5, 6]),
            zones: random.pick(&[0, 0, 2, 3]),
            replace_after: secs(random.pick(&[3, 3, 12])),
            tick_interval_max: millis(random.pick(&[250, 500])),
            page_bytes: random.pick(&[1, 300, 24 << 10]),
            snapshot_log_bytes: size_factor * random.pick(&[2_000, 8_000, 50_000]),
            sessions_max: random.pick(&[1, 2, CLIENTS, CLIENTS]),
            has_queues,
            write_max: millis(random.pick(&[1, 5, 25])),
            network,
            faults,
            command_interval_max: millis(random.pick(&[1_500, 4_000])),
            cancel_permille: random.pick(&[0, 200, 400]),
        }
    }

    /// The empty store of a replica of `group`, and its view.
    pub(super) fn new_store(&self, group: GroupId) -> (GroupView, KvMachine) {
        GroupView::with_store_at(Level::HIGHEST, group, SHARDS, self.sessions_max)
    }
}

/// The Raft options of a replica. In production, every group except group 1 has a long heartbeat interval. Here, all
/// groups use that interval.
pub(super) fn raft_options(seed: u64, may_found: bool) -> Options {
    Options {
        heartbeat_interval: millis(250),
        election_timeout: millis(750)..=secs(1),
        // Avoid the seed 0, which would make the peer pick a random seed and so break determinism.
        seed: seed | 1,
        may_found,
        append_entries_max: 32,
        snapshot_chunk_bytes: 2_048,
        ..Options::default()
    }
}
