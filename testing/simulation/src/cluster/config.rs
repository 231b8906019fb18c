//! The parameters of one run. Each seed draws its own, so that seeds stress different code.

use std::time::Duration;

use oarlock_kvserver::{Level, Limits};
use oarlock_raft::Options;
use oarlock_sync::random::SplitMix64;

use crate::engine::network::NetworkConfig;
use crate::engine::random::{Draw, millis};
use crate::queues::action::Queue;

/// Mixed into the seed before the parameters are drawn, so that the parameters and the run itself use different random
/// sequences.
const SEED_SALT: u64 = 0x00c0_ffee;
const UPGRADE_SALT: u64 = 0x001e_7e15;

/// A fault that can hit a random node.
#[derive(Clone, Copy, Debug)]
pub(super) enum FaultKind {
    Kill,
    PowerCut,
    /// The machine crashes during one of its next disk operations.
    CrashInDiskOperation,
    Isolate,
    CutOneWay,
    /// The nodes are split into two sides.
    Partition,
    /// Some pairs of nodes are disconnected, although other nodes reach both.
    PartialPartition,
    Pause,
    DiskError,
    DiskFull,
    /// This is not a failure, but it also happens without warning.
    LeadershipTransfer,
    LoseDirectory,
    RollBackDirectory,
}

impl FaultKind {
    const ALL: [Self; 13] = [
        Self::Kill,
        Self::PowerCut,
        Self::CrashInDiskOperation,
        Self::Isolate,
        Self::CutOneWay,
        Self::Partition,
        Self::PartialPartition,
        Self::Pause,
        Self::DiskError,
        Self::DiskFull,
        Self::LeadershipTransfer,
        Self::LoseDirectory,
        Self::RollBackDirectory,
    ];
}

/// The parameters of one run.
#[derive(Clone, Debug, Default)]
pub(super) struct SimulationConfig {
    /// How many nodes bootstrap the cluster.
    pub(super) size: u64,
    /// The options of every peer, except for its seed.
    pub(super) raft: Options,
    /// How long a peer waits for the reply to a request.
    pub(super) call_timeout: Duration,
    /// A peer takes a snapshot when its log is longer than this.
    pub(super) snapshot_log_bytes: u64,
    pub(super) session_limits: Limits,
    pub(super) network: NetworkConfig,
    pub(super) disk: DiskConfig,
    pub(super) faults: FaultConfig,
    pub(super) workload: WorkloadConfig,
    pub(super) membership: MembershipConfig,
    /// The parameters of the rolling upgrade. `None` if the run has no upgrade, and the cluster has the highest feature
    /// level from the start.
    pub(super) upgrade: Option<UpgradeConfig>,
}

#[derive(Clone, Debug)]
pub(super) struct UpgradeConfig {
    /// The share of nodes that begin with the old build.
    pub(super) old_permille: u64,
    /// The share of ticks at which the operator considers upgrading or downgrading a node.
    pub(super) visit_permille: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DiskConfig {
    /// The longest duration of a write that does not stall.
    pub(super) write_max: Duration,
    pub(super) stall_permille: u64,
    pub(super) stall_max: Duration,
    pub(super) segment_bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct FaultConfig {
    /// The longest time between two faults.
    pub(super) interval_max: Duration,
    /// The list from which the kind of each fault is drawn at random. A kind that occurs several times is more likely,
    /// and a kind that is missing never happens in this run.
    pub(super) kinds: Vec<FaultKind>,
    /// How many disks may fail permanently: fewer than half.
    pub(super) dead_disks_max: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct WorkloadConfig {
    pub(super) clerks: usize,
    /// How many operations a clerk has open at most.
    pub(super) open_max: usize,
    /// The longest pause of a clerk between two operations.
    pub(super) think_time_max: Duration,
    /// The share of operations that are always reads. The remaining operations are drawn from the usual mix of reads
    /// and writes.
    pub(super) extra_reads_permille: u64,
    /// Whether a client takes locks that expire, some of them by scripts.
    pub(super) has_locks: bool,
    /// Whether producers and workers use job queues once the feature level allows it.
    pub(super) has_queues: bool,
    /// The queue on which clients at every node do blocking pops, if any. No client blocks on the other queue, so that
    /// jobs can accumulate there.
    pub(super) awaited_queue: Option<Queue>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct MembershipConfig {
    /// The longest time between two membership changes; `None` if the members never change.
    pub(super) interval_max: Option<Duration>,
    /// How the administrator learns that a membership change is complete. If `true`, it waits for one node's reply. If
    /// `false`, it polls.
    pub(super) administrator_waits: bool,
    /// The number of voters that most changes aim for. An even number is the most dangerous: half
    /// of the voters are not a majority, but become one when a single voter leaves.
    pub(super) preferred_voters: usize,
    /// The share of newly elected leaders that receive a membership change immediately after their election.
    pub(super) early_change_permille: u64,
    /// The probability, in permille, that a fault hits the leader immediately after it has appended a new
    /// configuration.
    pub(super) fault_after_change_permille: u64,
}

impl SimulationConfig {
    /// The parameters of `seed`. Changing the order of the draws changes every seed's run.
    pub(super) fn random(seed: u64) -> Self {
        let random = &mut SplitMix64::new(seed ^ SEED_SALT);
        let mut config = Self { raft: small_raft_options(), ..Self::default() };
        let raft = &mut config.raft;
        let network = &mut config.network;
        let disk = &mut config.disk;
        let faults = &mut config.faults;
        let workload = &mut config.workload;
        let membership = &mut config.membership;

        let evicts_sessions = random.permille(150);
        if evicts_sessions {
            config.session_limits =
                Limits { sessions: 3, answers_per_session: 8, ..Limits::default() };
        }
        let change_intervals = [None, None, None, Some(300), Some(1000), Some(3000)];
        membership.interval_max = random.pick(&change_intervals).map(millis);
        let members_change = membership.interval_max.is_some();
        config.size = random.pick(&[1, 2, 3, 3, 3, 4, 5, 5]);
        if random.permille(100) && !members_change {
            faults.dead_disks_max = (config.size as usize - 1) / 2;
        }

        workload.clerks = random.pick(&[1, 2, 4, 6]);
        workload.open_max = random.pick(&[1, 1, 4]);
        workload.think_time_max = millis(random.pick(&[20, 100, 400]));

        network.lost_permille = random.pick(&[0, 10, 50, 100]);
        network.duplicated_permille = random.pick(&[0, 30, 100]);
        network.slow_permille = random.pick(&[0, 20, 80, 200]);
        network.slow_delay_max = millis(random.pick(&[200, 700, 3000]));
        network.delay_max = millis(random.pick(&[1, 5, 30]));
        config.call_timeout = millis(random.pick(&[400, 1000, 5000, 5000]));

        disk.write_max = millis(random.pick(&[1, 5, 25]));
        disk.stall_permille = random.pick(&[0, 5, 20]);
        disk.stall_max = millis(random.pick(&[300, 900, 3000]));
        faults.interval_max = millis(random.pick(&[300, 1000, 3000]));

        raft.linger = millis(random.pick(&[0, 0, 0, 1]));
        raft.no_op_on_election = random.permille(700) || members_change;
        // An entry has 60 to 100 bytes.
        raft.probe_bytes_max = random.pick(&[64, 512]);

        for kind in FaultKind::ALL {
            let weight = random.pick(&[0, 1, 1, 3]);
            faults.kinds.extend(std::iter::repeat_n(kind, weight));
        }
        disk.segment_bytes = random.pick(&[8 << 10, 16 << 10, 64 << 10]);
        config.snapshot_log_bytes = random.pick(&[300, 1000, 4000, 20_000]);

        membership.administrator_waits = random.permille(500);
        membership.preferred_voters = random.pick(&[3, 4, 4]);
        membership.early_change_permille = random.pick(&[0, 400, 900]);
        membership.fault_after_change_permille = random.pick(&[0, 300, 800]);

        if raft.no_op_on_election {
            workload.extra_reads_permille = random.pick(&[0, 0, 0, 900]);
        }
        workload.has_locks = !evicts_sessions && random.permille(700);
        config
    }

    /// The parameters of `seed` with an upgrade.
    pub(super) fn random_upgrade(seed: u64) -> Self {
        let random = &mut SplitMix64::new(seed ^ UPGRADE_SALT);
        let upgrade = UpgradeConfig {
            old_permille: random.pick(&[0, 500, 1000, 1000]),
            visit_permille: random.pick(&[100, 200, 500]),
        };
        let mut config = Self::random(seed);

        // Enable job queues only in runs in which no node starts with the old build, because queues need the feature
        // level to be raised early. Queues also need the replicated clock to advance, and the simulation advances it
        // only if locks are enabled.
        if upgrade.old_permille == 0 && !config.evicts_sessions() {
            config.workload.has_queues = true;
            config.workload.has_locks = true;
            config.raft.snapshot_chunk_bytes = 16 << 10;
            config.snapshot_log_bytes = random.pick(&[4000, 20_000, 50_000]);
            config.workload.awaited_queue = Some(random.pick(&Queue::ALL));
        }
        Self { upgrade: Some(upgrade), ..config }
    }

    /// The feature level of an empty store.
    pub(super) fn first_level(&self) -> Level {
        if self.upgrade.is_some() { Level::ONE } else { Level::HIGHEST }
    }

    /// Whether sessions may be evicted, so that requests are refused.
    pub(super) fn evicts_sessions(&self) -> bool {
        self.session_limits != Limits::default()
    }

    /// Whether clerks issue reads in this run. They do so only if a new leader appends a no-op entry. Without that
    /// entry, a new leader cannot serve a read until some write commits, which may never happen.
    pub(super) fn allows_reads(&self) -> bool {
        self.raft.no_op_on_election
    }
}

/// Options with small limits, so that a short run reaches them often.
pub(super) fn small_raft_options() -> Options {
    Options {
        append_entries_max: 8,
        in_flight_max: 4,
        snapshot_chunk_bytes: 256,
        probe_bytes_max: 64,
        ..Options::default()
    }
}
