//! Chooses faults, causes them, and ends them. Each [`Fault`] says what it is.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use oarlock_kernel::{Disk, Host, cut, elapsed, mend};
use oarlock_server::health::assessment::Health;
use oarlock_shards::GroupId;
use oarlock_shards::node::GroupChange;
use parking_lot::Mutex;

use super::machines::Machines;
use super::operator::Operator;
use super::plan::is_gateway;
use super::theme::Theme;
use super::world::{CLIENTS, Episode, Fault, GUEST, HEALING_MAX, World, note, time_to_beat};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};

/// How long a fault lasts. Most of a node's time-outs are of two to five seconds.
const LENGTH: Range<Duration> = millis(500)..secs(9);
const CALM: Range<Duration> = millis(200)..secs(2);
/// After this, what clients see at the beginning of a fault is due to that fault alone.
const LONG_CALM: Range<Duration> = millis(3100)..secs(4);
/// For how long a node's clients are cut off before it dies.
const VANISHING: Range<Duration> = millis(300)..secs(2);
const BEFORE_BEAT: Duration = millis(1);
/// For about this long after a beat, its commands are on their way through the nodes.
const AFTER_BEAT: Range<Duration> = Duration::from_micros(200)..millis(2);
const MOVE_TIME_MAX: Duration = secs(25);

pub(super) struct Faults {
    world: &'static World,
    machines: &'static Machines,
    /// The nodes that a fault is at. A node has one fault at a time.
    taken: Mutex<BTreeSet<Host>>,
    /// A run has one fault that changes the members. A second loss of a directory could take a majority's data.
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

    /// Causes one fault after the other until `end`. Several threads may do so.
    pub(super) fn strike_until(&self, end: Duration) {
        loop {
            let is_calm_long = matches!(self.world.plan.theme, Theme::Groups | Theme::Gateways);
            self.world.pause(if is_calm_long { LONG_CALM } else { CALM });
            if elapsed() >= end {
                return;
            }
            let Some((node, other)) = self.take_two_nodes() else { continue };
            self.strike(self.choose(node, other));
            self.taken.lock().remove(&node);
        }
    }

    /// The first is the place of the fault, and the second the other end if a link is cut. Leaders are
    /// preferred, because most links of a cluster carry little.
    fn take_two_nodes(&self) -> Option<(Host, Host)> {
        let leaders = self.leaders();
        let draw = |permille_of_leaders| match &leaders[..] {
            [_, ..] if self.world.permille(permille_of_leaders) => self.world.pick(&leaders),
            _ => self.world.any_node(),
        };
        let aims_at_leaders =
            matches!(self.world.plan.theme, Theme::Groups | Theme::LongCommands | Theme::Gateways);
        let node = match &self.world.plan.gateways[..] {
            gateways @ [_, ..] if self.world.permille(300) => self.world.pick(gateways),
            _ => draw(if aims_at_leaders { 750 } else { 250 }),
        };
        let other = (0..8).map(|_| draw(750)).find(|&other| other != node)?;
        self.taken.lock().insert(node).then_some((node, other))
    }

    fn leaders(&self) -> Vec<Host> {
        let health = Operator::at(self.world.any_node()).health();
        let groups = health.map(|health| health.groups).unwrap_or_default();
        groups.iter().filter_map(|group| self.machines.host_of(group.leader?)).collect()
    }

    fn choose(&self, node: Host, other: Host) -> Fault {
        use Fault::{CutLink, CutLinkUnderMove, EmptyDirectory, FullDisk, Isolation, Kill};
        use Fault::{Overload, Pause, SlowDisk, SlowSnapshot, Stop, Vanishing, WrongClock};

        let plan = &self.world.plan;
        let is_first = self.world.episodes.lock().is_empty();
        let link = CutLink(node, other);
        if is_gateway(node) {
            let of_process = [Pause(node), Kill(node), Stop(node), Vanishing(node), Overload(node)];
            return self
                .world
                .pick(&[&of_process[..], &[link, link, link, Isolation(node)]].concat());
        }

        let clock = WrongClock(plan.has_wrong_clock);
        let mut choices = vec![link, Isolation(node), Pause(node), Kill(node), Stop(node), clock];
        choices.extend([Vanishing(node), FullDisk(node), SlowDisk(node), Overload(node)]);
        choices.extend([SlowSnapshot(node), EmptyDirectory(node)]);

        let favoured: &[Fault] = match plan.theme {
            Theme::Jobs => &[FullDisk(node), Vanishing(node), EmptyDirectory(node)],
            Theme::Messages if plan.changes_groups => {
                let removal = Fault::CutLinkUnderRemoval(node);
                &[link, FullDisk(node), removal, removal, removal]
            }
            Theme::Users | Theme::Messages => &[link, FullDisk(node)],
            Theme::Expiry => &[clock, Kill(node)],
            Theme::Groups if is_first => return CutLinkUnderMove(node, other),
            Theme::Groups => &[link, link],
            Theme::Operators if plan.is_listed => &[Fault::Rotation(node), Fault::RemovedGuest],
            Theme::Operators | Theme::Everything => &[],
            Theme::Caches => &[Isolation(node), FullDisk(node), Kill(node)],
            Theme::LateWrites => &[link, Pause(node), Pause(node)],
            Theme::LongCommands => &[Kill(node), Kill(node), Stop(node)],
            Theme::Gateways => &[Kill(node), Stop(node), Pause(node), Isolation(node)],
        };
        choices.extend(favoured.repeat(5));

        match self.world.pick(&choices) {
            EmptyDirectory(_) | Fault::Rotation(_) | Fault::RemovedGuest
                if !self.may_change_members() =>
            {
                SlowSnapshot(node)
            }
            fault => fault,
        }
    }

    fn may_change_members(&self) -> bool {
        self.world.plan.is_listed && !self.has_changed_members.swap(true, Ordering::Relaxed)
    }

    fn strike(&self, fault: Fault) {
        // The episode begins just before the beat, so that the clients of that beat know of it.
        let is_at_beat = self.world.plan.theme.strikes_at_beats()
            && matches!(fault, Fault::Pause(_) | Fault::Kill(_) | Fault::Stop(_));
        if is_at_beat {
            sleep(time_to_beat().saturating_sub(BEFORE_BEAT));
        }

        note(format_args!("{fault:?} begins"));
        self.world.count(counter_of(fault));
        let position = {
            let mut episodes = self.world.episodes.lock();
            episodes.push(Episode { fault, time: elapsed()..Duration::MAX });
            episodes.len() - 1
        };

        if is_at_beat {
            sleep(BEFORE_BEAT + self.world.duration(AFTER_BEAT));
        }
        self.play(fault);
        self.world.episodes.lock()[position].time.end = elapsed();
        note(format_args!("{fault:?} ends"));
    }

    fn play(&self, fault: Fault) {
        let last = || self.world.pause(LENGTH);
        match fault {
            Fault::CutLink(node, other) => while_cut(node, &[other], || self.stutter(node)),
            Fault::CutLinkUnderMove(node, other) => self.move_past_cut_link(node, other),
            Fault::CutLinkUnderRemoval(node) => self.remove_past_cut_link(node),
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
                self.machines.ask_to_stop(node);
                sleep(secs(5));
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
        }
    }

    /// Holds `node` up for a moment at each beat, so that the commands of its clients share a request.
    fn stutter(&self, node: Host) {
        let is_brief = self.world.plan.theme == Theme::Groups && self.world.permille(700);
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
        while_cut(node, &[CLIENTS], || {
            self.world.pause(VANISHING);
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

    /// The last checks count the nodes, and so find a guest that has come back.
    fn admit_and_remove_guest(&self) {
        self.machines.start(GUEST);
        let operator = Operator::at(GUEST);
        let id = self.world.eventually(Invariant::ClusterHeals, HEALING_MAX, || {
            let Health { node, readiness, .. } = operator.health()?;
            if readiness.is_sound_voter { Ok(node) } else { Err(readiness.sentence) }
        });

        let operator = Operator::at(self.world.any_node());
        self.world.eventually(Invariant::ClusterHeals, HEALING_MAX, || operator.remove(id));
        sleep(secs(5));
    }

    /// So `node` learns that a group has left before it has the last messages of that group.
    fn remove_past_cut_link(&self, node: Host) {
        let Ok(Health { groups, .. }) = Operator::at(node).health() else { return };
        let mut led =
            groups.iter().filter_map(|it| Some((it.id, self.machines.host_of(it.leader?)?)));
        let Some((_, controller)) = led.next() else { return };
        let Some((group, leader)) = led.find(|(_, leader)| ![node, controller].contains(leader))
        else {
            return;
        };
        let operator = Operator::at(controller);
        let Some(before) = operator.groups().ok().filter(|it| it.moving.is_none()) else { return };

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
    }

    /// Only a cluster that was well, and stays so but for the link, must move the slots.
    fn move_past_cut_link(&self, node: Host, other: Host) {
        let third = self.world.plan.nodes.iter().find(|third| ![node, other].contains(third));
        let operator = Operator::at(*third.expect("a cluster has three nodes"));
        let is_well = operator.health().is_ok_and(|health| health.findings.is_empty());
        let Some(before) = operator.groups_at_rest().ok().filter(|_| is_well) else { return };

        let owners: Vec<_> = before.groups.iter().filter(|it| !it.slots.is_empty()).collect();
        let from = self.world.pick(&owners);
        let others = owners.iter().map(|it| it.group).filter(|&group| group != from.group);
        let to = self.world.pick(&others.collect::<Vec<_>>());
        let slots = from.slots[0].start..from.slots[0].end.min(from.slots[0].start + 100);

        while_cut(node, &[other], || {
            self.world.pause(Duration::ZERO..secs(2));
            if operator.begin(&before, GroupChange::Move(slots, to)).is_err() {
                return;
            }
            self.world.eventually(Invariant::SlotsMovePastOneCutLink, MOVE_TIME_MAX, || {
                match operator.groups()?.moving {
                    Some((arrived, all)) => Err(format!("{arrived} of {all} slots have arrived")),
                    None => Ok(()),
                }
            });
        });
    }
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
        mend(node, other);
    }
}

fn with_disk(node: Host, change: impl FnOnce(&mut Disk), meanwhile: impl FnOnce()) {
    node.change_disk(change);
    meanwhile();
    node.change_disk(|disk| *disk = Disk::default());
}

fn slow_down_snapshots(disk: &mut Disk) {
    disk.slow_files = Some(("snapshot", secs(2)));
}

fn counter_of(fault: Fault) -> Counter {
    match fault {
        Fault::CutLink(..)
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
    }
}
