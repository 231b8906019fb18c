//! Chooses, injects and ends faults. [`Fault`] describes each kind.
//!
//! Some faults are timed to a *beat*, one of the periodic moments at which many clients send a
//! command together (see [`time_to_beat`]).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use oarlock_kernel::{Disk, Host, cut, cut_one_way, elapsed, heal};
use oarlock_server::health::assessment::Health;
use oarlock_shards::GroupId;
use oarlock_shards::node::GroupChange;
use parking_lot::Mutex;

use super::features::Feature;
use super::machines::Machines;
use super::operator::Operator;
use super::plan::{BUCKET, GUEST, is_gateway};
use super::world::{Episode, Fault, HEALING_MAX, Outage, World, note, time_to_beat};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};

/// How long a fault lasts. Most of a node's timeouts are between two and five seconds.
const LENGTH: Range<Duration> = millis(500)..secs(9);
const CALM: Range<Duration> = millis(200)..secs(2);
/// A long pause between two faults. After it, the cluster has recovered from the previous fault, so the checks can
/// attribute what clients see to the next fault alone.
const LONG_CALM: Range<Duration> = millis(3100)..secs(4);
/// For how long a node's clients are cut off before it dies.
const VANISHING: Range<Duration> = millis(300)..secs(2);
const BEFORE_BEAT: Duration = millis(1);
/// The commands that clients send together at a beat are in flight for about this long afterwards.
const AFTER_BEAT: Range<Duration> = Duration::from_micros(200)..millis(2);
const MOVE_TIME_MAX: Duration = secs(25);
/// The longest time to wait until a node that has lost its directory is replaced. It is longer than the whole fault
/// phase. So the data loss counts as an active fault for as long as the replacement is pending, and no later fault is
/// mistaken for the only one.
const REPLACEMENT_TIME_MAX: Duration = secs(30);

pub(super) struct Faults {
    world: &'static World,
    machines: &'static Machines,
    /// The hosts that currently have a fault. A host has at most one fault at a time.
    taken: Mutex<BTreeSet<Host>>,
    /// Whether a fault has already changed the cluster's membership. A run has at most one such fault, because losing a
    /// second data directory could destroy the data of a majority.
    has_changed_members: AtomicBool,
}

impl Faults {
    pub(super) fn new(world: &'static World, machines: &'static Machines) -> Self {
        Self {
            world,
            machines,
            taken: Mutex::default(),
            has_changed_members: AtomicBool::new(false),
        }
    }

    /// Injects faults one after another until `end`. Several threads may call this concurrently.
    pub(super) fn inject_until(&self, end: Duration) {
        let kinds = self.world.plan.features.among(Feature::FAULTS);
        loop {
            self.world.pause(if self.world.permille(500) { LONG_CALM } else { CALM });
            if elapsed() >= end {
                return;
            }
            if kinds.is_empty() {
                continue;
            }

            let kind = self.world.pick(&kinds);
            let Some((fault, hosts)) = self.aim(kind) else { continue };
            if self.take(&hosts) {
                if !changes_members(fault)
                    || !self.has_changed_members.swap(true, Ordering::Relaxed)
                {
                    self.strike(kind, fault);
                }
                self.taken.lock().retain(|host| !hosts.contains(host));
            }
        }
    }

    /// Reserves `hosts` for a fault. Returns false, and reserves nothing, if one of them already
    /// has a fault.
    fn take(&self, hosts: &[Host]) -> bool {
        let mut taken = self.taken.lock();
        let are_free = hosts.iter().all(|host| !taken.contains(host));
        if are_free {
            taken.extend(hosts);
        }
        are_free
    }

    /// Chooses the target of a fault of this `kind`. Returns the fault, and the hosts that must be reserved for it so
    /// that no other fault hits them meanwhile. Leaders are preferred as targets, because the links between followers
    /// carry little traffic.
    fn aim(&self, kind: Feature) -> Option<(Fault, Vec<Host>)> {
        let World { plan, .. } = self.world;
        let leaders = self.leaders();
        let draw = |permille_of_leaders| match &leaders[..] {
            [_, ..] if self.world.permille(permille_of_leaders) => self.world.pick(&leaders),
            _ => self.world.any_node(),
        };
        let gateways: Vec<Host> =
            plan.fronts.iter().copied().filter(|&it| is_gateway(it)).collect();
        let host = match &gateways[..] {
            [_, ..] if applies_to_gateway(kind) && self.world.permille(250) => {
                self.world.pick(&gateways)
            }
            _ => draw(550),
        };
        let other = (0..8).map(|_| draw(750)).find(|&other| other != host)?;

        let fault = match kind {
            Feature::BucketOutage => {
                let outage = self.world.pick(&[Outage::Slow, Outage::Failing, Outage::Lagging]);
                return Some((Fault::BucketOutage(outage), vec![BUCKET]));
            }
            Feature::Rotation => return Some((Fault::Rotation(host), plan.nodes.clone())),
            Feature::CutLink => Fault::CutLink(host, other),
            Feature::CutLinkOneWay if self.world.permille(500) => Fault::CutLinkOneWay(other, host),
            Feature::CutLinkOneWay => Fault::CutLinkOneWay(host, other),
            Feature::CutLinkUnderMove => Fault::CutLinkUnderMove(host, other),
            Feature::CutLinkUnderRemoval => Fault::CutLinkUnderRemoval(host),
            Feature::EmptyDirectory => Fault::EmptyDirectory(host),
            Feature::FullDisk => Fault::FullDisk(host),
            Feature::Isolation => Fault::Isolation(host),
            Feature::Kill => Fault::Kill(host),
            Feature::Overload => Fault::Overload(host),
            Feature::Pause => Fault::Pause(host),
            Feature::RemovedGuest => Fault::RemovedGuest,
            Feature::SlowDisk => Fault::SlowDisk(host),
            Feature::SlowSnapshot => Fault::SlowSnapshot(host),
            Feature::Stop => Fault::Stop(host),
            Feature::Vanishing => Fault::Vanishing(host),
            Feature::WrongClock => Fault::WrongClock(plan.wrong_clock_node),
            _ => unreachable!("{kind:?} is not a fault"),
        };
        Some((fault, vec![host]))
    }

    fn leaders(&self) -> Vec<Host> {
        let health = Operator::at(self.world.any_node()).health();
        let groups = health.map_or_default(|health| health.groups);
        groups.iter().filter_map(|group| self.machines.host_of(group.leader?)).collect()
    }

    fn strike(&self, kind: Feature, fault: Fault) {
        // Pauses, kills and stops are timed to hit while the commands of a beat are in flight. The fault is recorded
        // just before the beat, so that the clients that send at that beat already know of it.
        let is_at_beat = matches!(fault, Fault::Pause(_) | Fault::Kill(_) | Fault::Stop(_));
        if is_at_beat {
            sleep(time_to_beat().saturating_sub(BEFORE_BEAT));
        }

        note(format_args!("{fault:?} begins"));
        let began = elapsed();
        let position = {
            let mut episodes = self.world.episodes.lock();
            episodes.push(Episode { fault, time: began..Duration::MAX });
            episodes.len() - 1
        };

        if is_at_beat {
            sleep(BEFORE_BEAT + self.world.duration(AFTER_BEAT));
        }
        if self.play(fault) {
            self.world.episodes.lock()[position].time.end = elapsed();
            self.world.record_activity(kind, began..elapsed());
            self.world.count(counter_of(fault));
        } else {
            self.world.episodes.lock()[position].time = Duration::MAX..Duration::MAX;
        }
        note(format_args!("{fault:?} ends"));
    }

    /// Injects `fault`, and waits until it ends. Returns false, without doing anything, if the
    /// cluster's state does not allow the fault.
    fn play(&self, fault: Fault) -> bool {
        let last = || self.world.pause(LENGTH);
        match fault {
            Fault::CutLink(node, other) => while_cut(node, &[other], || self.stutter(node)),
            Fault::CutLinkOneWay(from, to) => {
                cut_one_way(from, to);
                last();
                heal(from, to);
            }
            Fault::CutLinkUnderMove(node, other) => {
                return self.move_past_cut_link(node, other).is_some();
            }
            Fault::CutLinkUnderRemoval(node) => return self.remove_past_cut_link(node).is_some(),
            Fault::Isolation(node) => {
                let others = self.world.plan.nodes.iter().copied().filter(|&other| other != node);
                while_cut(node, &others.collect::<Vec<_>>(), last);
            }
            Fault::Pause(node) => {
                node.set_paused(true);
                last();
                node.set_paused(false);
            }
            Fault::Overload(node) => {
                node.set_overloaded(true);
                last();
                node.set_overloaded(false);
            }
            Fault::Kill(node) => {
                self.while_dead(node, || self.world.pause(Duration::ZERO..secs(4)));
            }
            Fault::Stop(node) => {
                self.machines.stop(node);
                sleep(secs(3));
            }
            Fault::Vanishing(node) => self.vanish(node),
            Fault::FullDisk(node) => {
                let has_rival = self.world.permille(750);
                let fill = |disk: &mut Disk| {
                    disk.free_bytes = 0;
                    disk.has_rival = has_rival;
                };
                with_disk(node, fill, || self.world.pause(secs(4)..secs(14)));
            }
            Fault::SlowDisk(node) => {
                with_disk(node, |disk| disk.sync_time = millis(20)..millis(900), last);
            }
            Fault::SlowSnapshot(node) => with_disk(node, slow_down_snapshots, || {
                self.while_dead(node, || self.world.pause(secs(2)..secs(5)));
                self.world.pause(secs(3)..secs(7));
            }),
            Fault::EmptyDirectory(node) => with_disk(node, slow_down_snapshots, || {
                self.while_dead(node, || self.machines.delete_directory(node));
                self.world.pause(secs(3)..secs(7));
                self.vanish(node);
            }),
            Fault::Rotation(node) => self.rotate(node),
            Fault::RemovedGuest => self.admit_and_remove_guest(),
            Fault::WrongClock(node) => set_clock_wrong(self.world, node),
            Fault::BucketOutage(_) => last(),
        }

        if let Fault::EmptyDirectory(_) | Fault::Rotation(_) = fault {
            self.wait_for_replacement();
        }
        true
    }

    /// Waits until all nodes are healthy voters again, or until the time limit. A node that has lost its directory does
    /// not count towards a majority until it is replaced, so its fault is considered active until then.
    fn wait_for_replacement(&self) {
        let is_voter = |&node: &Host| {
            Operator::at(node).health().is_ok_and(|it| it.readiness.is_healthy_voter)
        };
        let deadline = elapsed() + REPLACEMENT_TIME_MAX;
        while elapsed() < deadline && !self.world.plan.nodes.iter().all(is_voter) {
            sleep(millis(500));
        }
    }

    /// Pauses `node` briefly at each beat, so that the commands of its clients are batched into one
    /// request.
    fn stutter(&self, node: Host) {
        let is_brief = self.world.permille(400);
        let end = elapsed() + self.world.duration(if is_brief { secs(2)..secs(3) } else { LENGTH });
        while elapsed() < end {
            sleep(time_to_beat().saturating_sub(millis(1)));
            node.set_paused(true);
            sleep(millis(3));
            node.set_paused(false);
        }
    }

    fn while_dead(&self, node: Host, meanwhile: impl FnOnce()) {
        self.machines.kill(node);
        meanwhile();
        self.machines.start(node);
    }

    fn vanish(&self, node: Host) {
        while_cut(node, &self.world.plan.client_hosts(), || {
            self.world.pause(VANISHING);
            self.machines.check_memory(node);
            node.kill_silently();
            self.while_dead(node, || {});
        });
    }

    fn rotate(&self, emptied: Host) {
        let nodes = &self.world.plan.nodes;
        for &node in nodes {
            self.machines.kill(node);
        }
        self.machines.delete_directory(emptied);
        self.machines.rotate_directories();
        for &node in nodes {
            self.machines.start(node);
        }
        sleep(secs(5));
    }

    /// Adds a node (the *guest*), and removes it while it keeps running. The final checks count the
    /// nodes, so they detect a guest that has rejoined.
    fn admit_and_remove_guest(&self) {
        self.machines.start(GUEST);
        let operator = Operator::at(GUEST);
        let id = self.world.eventually(Invariant::ClusterHeals, HEALING_MAX, || {
            let Health { node, readiness, .. } = operator.health()?;
            if readiness.is_healthy_voter { Ok(node) } else { Err(readiness.sentence) }
        });

        let operator = Operator::at(self.world.any_node());
        self.world.eventually(Invariant::ClusterHeals, HEALING_MAX, || operator.remove(id));
        sleep(secs(5));
    }

    /// Removes a Raft group while the link between `node` and that group's leader is cut. The node therefore learns of
    /// the removal before it has received the last pub/sub messages in the group's log.
    fn remove_past_cut_link(&self, node: Host) -> Option<()> {
        let Health { groups, .. } = Operator::at(node).health().ok()?;
        let mut led =
            groups.iter().filter_map(|it| Some((it.id, self.machines.host_of(it.leader?)?)));
        let (_, controller) = led.next()?;
        let (group, leader) = led.find(|(_, leader)| ![node, controller].contains(leader))?;
        let operator = Operator::at(controller);
        let before = operator.groups().ok().filter(|it| it.moving.is_none())?;

        while_cut(node, &[leader], || {
            sleep(millis(200));
            if operator.begin(&before, GroupChange::Remove(GroupId(group))).is_err() {
                return;
            }
            self.world.count(Counter::GroupChanges);
            let end = elapsed() + LENGTH.end;
            while elapsed() < end && operator.groups().is_ok_and(|it| it.moving.is_some()) {
                sleep(millis(100));
            }
            self.world.pause(Duration::ZERO..secs(1));
        });
        Some(())
    }

    /// Migrates slots while the link between `node` and `other` is cut. The migration is required to complete only if
    /// the cluster was healthy before, and no other fault occurs meanwhile.
    fn move_past_cut_link(&self, node: Host, other: Host) -> Option<()> {
        let third = self.world.plan.nodes.iter().find(|third| ![node, other].contains(third));
        let operator = Operator::at(*third.expect("a cluster has three nodes"));
        let is_well = operator.health().is_ok_and(|health| health.findings.is_empty());
        let before = operator.groups_at_rest().ok().filter(|_| is_well)?;

        let owners: Vec<_> = before.groups.iter().filter(|it| !it.slots.is_empty()).collect();
        if owners.len() < 2 {
            return None;
        }
        let from = self.world.pick(&owners);
        let others = owners.iter().map(|it| it.group).filter(|&group| group != from.group);
        let to = self.world.pick(&others.collect::<Vec<_>>());
        let slots = from.slots[0].start..from.slots[0].end.min(from.slots[0].start + 100);

        let began = elapsed();
        while_cut(node, &[other], || {
            self.world.pause(Duration::ZERO..secs(2));
            if operator.begin(&before, GroupChange::Move(slots, to)).is_err() {
                return;
            }

            let deadline = elapsed() + MOVE_TIME_MAX;
            let is_only_fault = || self.world.faults_during(began..elapsed()).len() == 1;
            let mut has_ended = false;
            while !has_ended && elapsed() < deadline && is_only_fault() {
                sleep(millis(250));
                let report = operator.groups();
                has_ended =
                    report.is_ok_and(|it| it.moving.is_none() || it.settled > before.settled);
            }

            let excuse = self.world.slowdown(began..elapsed());
            let holds = has_ended || !is_only_fault();
            self.world.require_unless(excuse, Invariant::SlotsMovePastOneCutLink, holds, || {
                format!("after {MOVE_TIME_MAX:?}: {:?}", operator.groups())
            });
        });
        Some(())
    }
}

/// Whether this kind of fault applies to a gateway, which has no disk and no vote, and does not use
/// its wall clock.
fn applies_to_gateway(kind: Feature) -> bool {
    use Feature::{CutLink, CutLinkOneWay, Isolation, Kill, Overload, Pause, Stop, Vanishing};
    [CutLink, CutLinkOneWay, Isolation, Kill, Overload, Pause, Stop, Vanishing].contains(&kind)
}

fn changes_members(fault: Fault) -> bool {
    matches!(fault, Fault::EmptyDirectory(_) | Fault::Rotation(_) | Fault::RemovedGuest)
}

pub(super) fn set_clock_wrong(world: &World, node: Host) {
    const HOUR: i64 = 3_600_000;
    let millis = world.pick(&[2 * HOUR, 2 * HOUR, 4000, 1500, 400, 0, -4000, -2 * HOUR]);
    note(format_args!("the clock of {node:?} is {millis} ms ahead"));
    node.set_wall_error_millis(millis);
}

fn while_cut(node: Host, others: &[Host], meanwhile: impl FnOnce()) {
    for &other in others {
        cut(node, other);
    }
    meanwhile();
    for &other in others {
        heal(node, other);
    }
}

fn with_disk(node: Host, change: impl FnOnce(&mut Disk), meanwhile: impl FnOnce()) {
    node.change_disk(change);
    meanwhile();
    node.change_disk(|disk| *disk = Disk::default());
}

fn slow_down_snapshots(disk: &mut Disk) {
    disk.slow_files = Some(("snapshot".to_owned(), secs(2)));
}

fn counter_of(fault: Fault) -> Counter {
    match fault {
        Fault::CutLink(..)
        | Fault::CutLinkOneWay(..)
        | Fault::CutLinkUnderMove(..)
        | Fault::CutLinkUnderRemoval(_)
        | Fault::Isolation(_) => Counter::LinksCut,
        Fault::Pause(_) | Fault::Overload(_) => Counter::NodesHeldUp,
        Fault::Kill(_) | Fault::Vanishing(_) => Counter::Crashes,
        Fault::Stop(_) => Counter::NodesStopped,
        Fault::FullDisk(_) => Counter::DisksFilled,
        Fault::SlowDisk(_) | Fault::SlowSnapshot(_) => Counter::DisksSlowed,
        Fault::EmptyDirectory(_) | Fault::Rotation(_) => Counter::DirectoriesLost,
        Fault::RemovedGuest => Counter::PeersRemoved,
        Fault::WrongClock(_) => Counter::ClockJumps,
        Fault::BucketOutage(_) => Counter::BucketOutages,
    }
}
