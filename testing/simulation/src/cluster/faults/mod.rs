//! Injects random faults, and ends them all when the cluster is healed.

mod data_loss;
pub(super) mod disk;

use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

use oarlock_raft::PeerId;
use oarlock_raft::simulation::{Peer, is_bootstrapped};
use oarlock_storage::SimFault;

use crate::cluster::config::FaultKind;
use crate::cluster::event::Event;
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::random::{Draw, millis, secs};
use disk::CrashKind;

const CUT_DURATION: Range<Duration> = millis(50)..secs(5);
const PAUSE_DURATION: Range<Duration> = millis(10)..millis(2_500);
const DISK_FULL_DURATION: Range<Duration> = millis(100)..secs(6);
/// How long a leader tries to transfer its leadership.
const TRANSFER_TIMEOUT: Range<Duration> = millis(1)..millis(500);
/// The maximum free space that the disk-full fault leaves.
const FREE_BYTES_MAX: usize = 40_000;
/// A planned disk error comes within this many operations.
const ERROR_WITHIN_OPERATIONS: u64 = 30;

/// The share of faults that deliberately target a leader.
const HIT_LEADER_PERMILLE: u64 = 400;
/// The share of faults that also close some of the victim's connections. In such a fault, `HANG_UP_PER_NODE_PERMILLE`
/// is the probability that each other node sees its connection close.
const HANG_UP_PERMILLE: u64 = 100;
const HANG_UP_PER_NODE_PERMILLE: u64 = 700;
/// The share of pairs of nodes that a partial partition disconnects.
const CUT_PAIR_PERMILLE: u64 = 400;
/// The share of disk faults that destroy the disk permanently. This applies only while the run's limit on dead disks
/// has not been reached.
const DISK_DIES_PERMILLE: u64 = 300;
/// The share of temporary disk faults that are errors. The others are short writes.
const ERROR_PERMILLE: u64 = 800;
/// The share of full disks that hit all nodes at once.
const ALL_DISKS_FULL_PERMILLE: u64 = 300;

/// The faults that may hit a leader right after it has appended a new configuration. Each of them either stops the
/// leader or blocks its messages.
const FAULTS_AFTER_CHANGE: [FaultKind; 6] = [
    FaultKind::Kill,
    FaultKind::PowerCut,
    FaultKind::Isolate,
    FaultKind::Partition,
    FaultKind::PartialPartition,
    FaultKind::Pause,
];

impl Cluster {
    /// Injects one fault, and schedules the next.
    pub(crate) fn inject_random_fault(&mut self) {
        if self.engine.healed {
            return;
        }
        let faults = &self.config.faults;
        self.engine.schedule_within(faults.interval_max / 20..faults.interval_max, Event::Fault);
        if faults.kinds.is_empty() || self.engine.is_calm() {
            return;
        }

        let kind = self.engine.random.pick(&faults.kinds);
        let victim = self.choose_victim();
        self.engine.record(
            "FAULT",
            &[kind as u64, victim.0],
            format_args!("{kind:?} at S{victim}"),
        );
        self.inject(kind, victim);
        if self.engine.random.permille(HANG_UP_PERMILLE) {
            self.hang_up(victim);
        }
    }

    pub(crate) fn inject_fault_after_change(&mut self, leader: PeerId) {
        if self.engine.is_calm() {
            return;
        }
        let choice = self.engine.random.index(FAULTS_AFTER_CHANGE.len());
        let kind = FAULTS_AFTER_CHANGE[choice];
        let text = format_args!("{kind:?} at S{leader}, after its new configuration");
        self.engine.record("FAULT", &[choice as u64, leader.0], text);
        self.inject(kind, leader);
    }

    fn choose_victim(&mut self) -> PeerId {
        let leader = self.leaders().next().map(Peer::id);
        let any = self.random_node();
        leader.filter(|_| self.engine.random.permille(HIT_LEADER_PERMILLE)).unwrap_or(any)
    }

    fn inject(&mut self, kind: FaultKind, victim: PeerId) {
        match kind {
            FaultKind::Kill => self.crash(victim, CrashKind::Kill),
            FaultKind::PowerCut => self.crash(victim, CrashKind::PowerCut),
            FaultKind::CrashInDiskOperation => {
                if self.nodes[victim].is_running() {
                    self.plan_crash(victim);
                }
            }
            FaultKind::Isolate => {
                self.isolate(victim);
                self.reconnect_later();
            }
            FaultKind::CutOneWay => self.cut_one_way(victim),
            FaultKind::Partition => self.partition(),
            FaultKind::PartialPartition => self.partition_partially(),
            FaultKind::Pause => self.pause(victim),
            FaultKind::DiskError => self.fail_disk(victim),
            FaultKind::DiskFull => self.fill_disks(victim),
            FaultKind::LeadershipTransfer => self.transfer_leadership(victim),
            FaultKind::LoseDirectory => self.lose_directory(victim),
            FaultKind::RollBackDirectory => self.roll_back_directory(victim),
        }
    }

    fn reconnect_later(&mut self) {
        self.engine.schedule_within(CUT_DURATION, Event::Reconnect);
    }

    /// Cuts all links from and to `victim`.
    pub(crate) fn isolate(&mut self, victim: PeerId) {
        for other in self.nodes.ids() {
            self.engine.network.cut_both_ways(victim, other);
        }
    }

    fn cut_one_way(&mut self, victim: PeerId) {
        let other = self.random_node();
        if self.engine.random.permille(500) {
            self.engine.network.cut(victim, other);
        } else {
            self.engine.network.cut(other, victim);
        }
        self.reconnect_later();
    }

    fn partition(&mut self) {
        let side_bits = self.engine.random.next_u64();
        let side = |id: PeerId| (side_bits >> id.0) & 1;
        for from in self.nodes.ids() {
            for to in self.nodes.ids().filter(|&to| side(to) != side(from)) {
                self.engine.network.cut(from, to);
            }
        }
        self.reconnect_later();
    }

    fn partition_partially(&mut self) {
        for one in self.nodes.ids() {
            for other in self.nodes.ids().filter(|&other| one < other) {
                if self.engine.random.permille(CUT_PAIR_PERMILLE) {
                    self.engine.network.cut_both_ways(one, other);
                }
            }
        }
        self.reconnect_later();
    }

    fn pause(&mut self, victim: PeerId) {
        let until = self.engine.now + self.engine.random.duration(PAUSE_DURATION);
        if let Some(process) = &mut self.nodes[victim].process {
            process.paused_until = Some(until);
        }
    }

    fn transfer_leadership(&mut self, victim: PeerId) {
        let now = self.engine.now;
        let deadline = now + self.engine.random.duration(TRANSFER_TIMEOUT);
        if !self.nodes[victim].is_responsive(now) {
            return;
        }
        if self.peer_mut(victim).transfer_leadership(deadline, now) {
            self.engine.count(Counter::LeadershipTransfers);
        }
        self.after_step(victim);
    }

    /// Some nodes see their connection from `victim` close, although `victim` may be running.
    fn hang_up(&mut self, victim: PeerId) {
        let now = self.engine.now;
        for id in self.nodes.ids().filter(|&id| id != victim) {
            if self.nodes[id].is_responsive(now)
                && self.engine.random.permille(HANG_UP_PER_NODE_PERMILLE)
            {
                self.peer_mut(id).on_hang_up(victim, now);
                self.after_step(id);
            }
        }
    }

    /// The disk of `victim` dies, or fails in one of its next operations.
    fn fail_disk(&mut self, victim: PeerId) {
        let dead_disks = self.nodes.iter().filter(|node| node.disk.is_dead).count();
        // Do not destroy a disk during the cluster's bootstrap. Until the bootstrap is complete, the cluster needs
        // every node that voted for its first leader.
        let can_spare_a_voter =
            !self.config.raft.no_op_on_election || is_bootstrapped(self.committed_configuration());
        let may_die = dead_disks < self.config.faults.dead_disks_max && can_spare_a_voter;
        if may_die && self.engine.random.permille(DISK_DIES_PERMILLE) {
            self.nodes[victim].disk.is_dead = true;
            return self.crash(victim, CrashKind::PowerCut);
        }

        let node = &self.nodes[victim];
        if node.disk.is_crash_planned || !node.is_running() {
            return;
        }
        let random = &mut self.engine.random;
        let error = SimFault::Error(random.pick(&[ErrorKind::Other, ErrorKind::StorageFull]));
        let fault = if random.permille(ERROR_PERMILLE) { error } else { SimFault::Short };
        node.disk.fs.plan(random.below(ERROR_WITHIN_OPERATIONS), fault);
    }

    /// The disk of `victim`, or every disk, is nearly full for a while.
    fn fill_disks(&mut self, victim: PeerId) {
        let hits_all = self.engine.random.permille(ALL_DISKS_FULL_PERMILLE);
        // Stopped nodes are spared, because no node is started on a full disk.
        for node in self.nodes.iter().filter(|node| node.is_running()) {
            if hits_all || node.id == victim {
                let free_bytes = self.engine.random.index(FREE_BYTES_MAX);
                node.disk.fs.set_capacity(Some(node.disk.fs.used_bytes() + free_bytes));
                self.engine.schedule_within(DISK_FULL_DURATION, Event::DiskHasRoom(node.id));
            }
        }
    }

    /// Ends all faults permanently, and starts the nodes that are down.
    pub(crate) fn heal(&mut self) {
        self.engine.healed = true;
        self.engine.network.reconnect_all();

        for id in self.nodes.ids() {
            // A planned crash begins with the disk failing. If the disk has already failed but the peer has not noticed
            // yet, complete the crash now.
            let disk = &self.nodes[id].disk;
            if disk.is_crash_planned && disk.fs.has_failed() {
                self.crash(id, CrashKind::Kill);
            }

            let node = &mut self.nodes[id];
            node.disk.clear_faults();
            if node.resumes_at(self.engine.now).is_some() {
                // End the pause early. The events that the pause has postponed, including the peer's timer, are still
                // scheduled for its original end. The process therefore needs a new timer.
                node.running().paused_until = None;
                node.running().timer = None;
                self.set_timer(id);
            }
            self.engine.schedule(Duration::ZERO, Event::Start(id));
        }
    }
}
