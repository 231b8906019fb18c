//! Starts and stops nodes, and injects the faults.
//!
//! In most runs, faults never destroy the data of a majority of a bootstrapped group. The remaining runs allow that. A
//! majority can also be lost in any run, if a data loss coincides with a membership change that does not know about the
//! loss yet. Once a majority is lost, the run checks only safety, and not liveness.

use std::ops::Range;
use std::time::Duration;

use oarlock_raft::{Configuration, PeerId};
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use oarlock_storage::SimFault;

use super::config::FaultKind;
use super::event::Event;
use super::node::{Fate, Process};
use super::records::Losses;
use super::world::World;
use crate::engine::counters::Counter;
use crate::engine::random::{Draw, millis, secs};

const RESTART_DELAY: Range<Duration> = millis(1)..secs(3);
/// Longer than the planner waits before it replaces a node's replicas.
const LATE_RESTART_DELAY: Range<Duration> = secs(10)..secs(16);
const LATE_RESTART_PERMILLE: u64 = 100;
const CUT_DURATION: Range<Duration> = millis(50)..secs(5);
const LAG_DURATION: Range<Duration> = secs(1)..secs(10);
/// In a slot migration, roughly the time from the source group giving up the slots until the destination group starts
/// serving them.
const HAND_OVER_TAKES: Duration = millis(10);
/// The probability, in permille, that the migrator restarts right after a source group has given up its slots. A real
/// migrator restarts like that when group 1 elects a new leader.
const NEW_MIGRATOR_PERMILLE: u64 = 150;
/// A write that is in progress at a crash ends within this many disk operations.
const CRASH_WITHIN_OPERATIONS: u64 = 6;
/// The possible shares, in permille, of unsynced writes that survive a power cut. Each power cut picks one of them at
/// random.
const SURVIVING_PERMILLE: [u64; 4] = [0, 100, 500, 900];

impl World {
    /// Starts a node, if it is down and can start. A replica without a log stays dormant.
    pub(super) fn start_node(&mut self, id: PeerId) {
        let process = self.new_number();
        let node = self.node(id);
        if node.process.is_some() || matches!(node.fate, Fate::Removed | Fate::Gone) {
            return;
        }
        node.process = Some(Process { id: process, ..Process::default() });
        let others = node.folders.iter().filter(|(group, _)| **group != FIRST);
        let stored: Vec<(GroupId, PeerId)> = others.map(|(group, it)| (*group, it.id)).collect();
        self.engine.record("START", &[id.0], format_args!("S{id} in {:?}", self.nodes[&id].zone));

        // A node may bootstrap group 1 only if the cluster does not exist yet. The initial nodes start with each other
        // as voters, while a node that is added later starts with an empty configuration.
        let may_found = self.records.groups.get(&FIRST).is_none_or(|it| !it.is_bootstrapped);
        let founders = (1..=self.config.size).map(PeerId).filter(|_| id.0 <= self.config.size);
        let first = self.open_replica((FIRST, id), Configuration::of_voters(founders), may_found);
        self.run_replica(first);

        for stored in stored {
            let replica = self.open_replica(stored, Configuration::default(), false);
            if replica.had_log {
                self.run_replica(replica);
            }
        }
        self.engine.schedule_within(millis(1)..millis(50), Event::SupervisorTick(id, process));
    }

    fn crash(&mut self, id: PeerId, is_power_cut: bool) {
        let is_late = self.engine.random.permille(LATE_RESTART_PERMILLE);
        self.crash_for(id, is_power_cut, if is_late { LATE_RESTART_DELAY } else { RESTART_DELAY });
    }

    /// Stops the node `id` for a `delay`, unless it is down. Writes in progress may be partially
    /// completed.
    fn crash_for(&mut self, id: PeerId, is_power_cut: bool, delay: Range<Duration>) {
        if self.node(id).process.take().is_none() {
            return;
        }
        self.engine.count(Counter::Crashes);
        self.engine.counters.add(Counter::PowerCuts, is_power_cut.into());

        let mut folders = std::mem::take(&mut self.node(id).folders);
        for folder in folders.values_mut() {
            if let Some(mut replica) = folder.replica.take() {
                folder.fs.plan(self.engine.random.below(CRASH_WITHIN_OPERATIONS), SimFault::Crash);
                self.engine.counters.add(Counter::TornWrites, replica.peer.is_writing_log().into());
                replica.peer.abandon_write();
                self.drop_calls_to(&replica);
            }
            let random = &mut self.engine.random;
            let surviving = random.pick(&SURVIVING_PERMILLE);
            folder.fs = if is_power_cut {
                folder.fs.after_power_cut(|| random.permille(surviving))
            } else {
                folder.fs.after_kill()
            };
        }
        self.node(id).folders = folders;
        self.engine.schedule_within(delay, Event::Start(id));
    }

    /// Stops a removed node permanently. Normally its replicas have been moved to other nodes first. If the node was
    /// replaced without that step, its replicas are recorded as lost.
    pub(super) fn decommission(&mut self, id: PeerId) {
        self.engine.record("STOP", &[id.0], format_args!("S{id} is decommissioned"));
        self.crash(id, false);
        self.node(id).fate = Fate::Gone;
        if self.records.replaced.contains(&id) {
            let mut losses = self.records.losses.clone();
            losses.nodes.insert(id);
            self.record_losses(losses);
        }
    }

    /// Injects one fault, and schedules the next.
    pub(super) fn inject_random_fault(&mut self) {
        if self.engine.healed {
            return;
        }
        let interval_max = self.config.faults.interval_max;
        self.engine.schedule_within(interval_max / 20..interval_max, Event::Fault);
        let members = Vec::from_iter(self.records.groups[&FIRST].members.members());
        let victim = self.pick(&members).expect("the first group has members");
        self.inject_fault_at(victim);
    }

    /// Called when a step of a change has involved `nodes`. Sometimes schedules a fault for one of
    /// them, at most `within` from now.
    pub(super) fn maybe_schedule_fault(&mut self, nodes: &[PeerId], within: Duration) {
        if self.engine.random.permille(self.config.faults.after_step_permille)
            && let Some(victim) = self.pick(nodes)
        {
            self.engine.schedule_within(Duration::ZERO..within, Event::FaultAt(victim));
        }
    }

    /// Called when `group`, the source of a migration, has given up its slots. Sometimes injects a fault, cancels the
    /// migration or restarts the migrator now, because random timing would rarely hit this moment.
    pub(super) fn disturb_migration(&mut self, group: GroupId) {
        let leaders = [self.leaders(group), self.leaders(FIRST)].concat();
        self.maybe_schedule_fault(&leaders, HAND_OVER_TAKES);
        if self.engine.random.permille(self.config.cancel_permille / 2) {
            self.engine
                .schedule_within(Duration::ZERO..HAND_OVER_TAKES, Event::AdministratorCancels);
        }

        if !self.engine.healed && self.engine.random.permille(NEW_MIGRATOR_PERMILLE) {
            for node in self.leaders(FIRST) {
                let had_migrator = self.take_migrator(node).is_some();
                self.engine.counters.add(Counter::MigratorsRestarted, had_migrator.into());
            }
        }
    }

    pub(super) fn inject_fault_at(&mut self, victim: PeerId) {
        if self.engine.healed || matches!(self.nodes[&victim].fate, Fate::Removed | Fate::Gone) {
            return;
        }
        let kind = self.engine.random.pick(&self.config.faults.kinds);
        self.engine.record(
            "FAULT",
            &[kind as u64, victim.0],
            format_args!("{kind:?} at S{victim}"),
        );

        match kind {
            FaultKind::Kill => self.crash(victim, false),
            FaultKind::PowerCut => self.crash(victim, true),
            FaultKind::Isolate => self.partition(|node| node == victim),
            FaultKind::Partition => {
                let sides = self.engine.random.next_u64();
                self.partition(|node| sides.rotate_right(node.0 as u32) & 1 == 1);
            }
            FaultKind::Lag => self.lag(victim),
            FaultKind::LoseFolder => self.lose_folder(victim),
            FaultKind::LoseDirectory => self.lose_directory(victim),
            FaultKind::Vanish => self.vanish(victim),
        }
    }

    fn lag(&mut self, victim: PeerId) {
        let duration = self.engine.random.duration(LAG_DURATION);
        self.node(victim).lags_until = Some(self.engine.now + duration);
        self.engine.schedule_within(duration / 4..duration, Event::Elect(victim));
    }

    /// Called when the planner, which decides where replicas belong, is about to change a group's replicas on `nodes`.
    /// Sometimes stops one of those nodes from receiving the log of group 1, so that it does not learn of the change.
    pub(super) fn hide_step_from(&mut self, nodes: &[PeerId]) {
        if !self.engine.healed
            && self.engine.random.permille(self.config.faults.after_step_permille)
            && let Some(victim) = self.pick(nodes)
        {
            self.engine.record(
                "FAULT",
                &[victim.0],
                format_args!("S{victim} lags from this step on"),
            );
            self.lag(victim);
        }
    }

    pub(super) fn elect(&mut self, node: PeerId) {
        let folders = self.nodes[&node].folders.iter().filter(|(group, _)| **group != FIRST);
        let replicas: Vec<(GroupId, PeerId)> = folders.map(|(group, it)| (*group, it.id)).collect();
        for (group, successor) in replicas {
            let leader = self.leaders(group).into_iter().find(|leader| *leader != node);
            if let Some(run) = leader.and_then(|it| Some(self.nodes[&it].replica(group)?.run)) {
                self.step_peer(run, |peer, now| {
                    peer.transfer_leadership_to(successor, now + secs(1), now);
                });
            }
        }
    }

    fn partition(&mut self, is_apart: impl Fn(PeerId) -> bool) {
        let (apart, rest): (Vec<PeerId>, Vec<PeerId>) =
            self.nodes.keys().partition(|it| is_apart(**it));
        for one in apart {
            for other in &rest {
                self.engine.network.cut_both_ways(one, *other);
            }
        }
        self.engine.schedule_within(CUT_DURATION, Event::Reconnect);
    }

    /// Deletes the directory of one group on `victim`. In a run that is allowed to lose a majority, this instead
    /// deletes that group's directory on all nodes except one. The node that keeps its data is down when the others
    /// restart.
    fn lose_folder(&mut self, victim: PeerId) {
        let groups: Vec<GroupId> = self.nodes[&victim].folders.keys().copied().skip(1).collect();
        let Some(group) = self.pick(&groups) else { return };
        let mut others = Vec::new();
        if self.config.faults.may_lose_majority {
            let holders = self.nodes.iter().filter(|(_, it)| it.folders.contains_key(&group));
            others.extend(holders.map(|(id, _)| *id).filter(|id| *id != victim));
        }
        if let Some(survivor) = others.pop() {
            self.crash_for(survivor, false, LATE_RESTART_DELAY);
        }

        for node in others.into_iter().chain([victim]) {
            if self.lose_folders(node, &[group]) {
                self.engine.count(Counter::FoldersLost);
            }
        }
    }

    fn lose_directory(&mut self, victim: PeerId) {
        let groups: Vec<GroupId> = self.nodes[&victim].folders.keys().copied().collect();
        if self.lose_folders(victim, &groups) {
            self.node(victim).fate = Fate::Wiped;
            self.engine.count(Counter::DirectoriesLost);
        }
    }

    /// Kills `victim` and removes its folders of `groups`, if the run allows that loss.
    fn lose_folders(&mut self, victim: PeerId, groups: &[GroupId]) -> bool {
        let mut losses = self.records.losses.clone();
        losses.replicas.extend(groups.iter().map(|it| (*it, self.nodes[&victim].folders[it].id)));
        if !self.allows(&losses) {
            return false;
        }
        self.engine.record("LOST", &[victim.0], format_args!("S{victim} loses {groups:?}"));
        self.crash(victim, false);
        self.node(victim).folders.retain(|group, _| !groups.contains(group));
        self.record_losses(losses);
        true
    }

    fn vanish(&mut self, victim: PeerId) {
        let mut losses = self.records.losses.clone();
        losses.nodes.insert(victim);
        if self.allows(&losses) {
            self.engine.record("LOST", &[victim.0], format_args!("S{victim} is gone for good"));
            self.crash(victim, true);
            self.node(victim).fate = Fate::Gone;
            self.engine.count(Counter::NodesVanished);
            self.record_losses(losses);
        }
    }

    fn allows(&self, losses: &Losses) -> bool {
        self.config.faults.may_lose_majority || !self.loses_majority(losses)
    }

    fn loses_majority(&self, losses: &Losses) -> bool {
        self.records.open_groups().any(|(group, _)| self.records.lacks_majority(group, losses))
    }

    fn record_losses(&mut self, losses: Losses) {
        self.records.has_lost_majority |= self.loses_majority(&losses);
        self.records.losses = Losses { last_at: Some(self.engine.now), ..losses };
    }

    /// Ends all faults permanently, and starts the nodes that are down.
    pub(super) fn heal(&mut self) {
        self.engine.healed = true;
        self.engine.network.reconnect_all();
        self.engine.record("HEAL", &[], format_args!("faults end"));
        for (id, node) in &mut self.nodes {
            node.lags_until = None;
            self.engine.schedule(Duration::ZERO, Event::Start(*id));
        }
    }
}
