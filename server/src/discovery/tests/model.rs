//! A model of machines that run the rules, with crashes, wipes, lost messages and differing views of
//! the list. Raft is an atomic change of members that needs the usual majorities.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;

use crate::discovery::leader::{Decision, Seat, Situation};
use crate::discovery::report::{Answers, DirectoryId, Report, Rulings, Standing};
use crate::discovery::rules::{Circumstances, Step, Verdict, stays_out, step_of_empty, verdict_on};

const SEEDS: u64 = 400;
const EXPECT: usize = 3;
const MACHINES: usize = 5;
/// A step of the model is 100 ms.
const STEP: Duration = Duration::from_millis(100);
pub(super) const REMOVE_AFTER: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Machine {
    disk: Standing,
    /// The directory that is hidden or unmounted at the moment.
    other_disk: Option<Standing>,
    is_up: bool,
    listed: Option<BTreeSet<String>>,
    stays_out: bool,
    /// The answers of the round under way, and the machines that it has yet to ask.
    round: Option<(Answers, Vec<usize>)>,
}

/// A cluster that has had a majority of its founders.
struct Cluster {
    id: u64,
    seats: BTreeMap<u64, Seat>,
    retired: BTreeSet<u64>,
    leader: Option<usize>,
    numbers: BTreeMap<DirectoryId, u64>,
}

#[derive(Clone, Copy)]
struct Outsider {
    at: usize,
    /// Whether its own list still has it.
    lists_itself: bool,
}

struct World {
    random: Rng,
    machines: Vec<Machine>,
    /// The name stands for so many machines.
    size: usize,
    /// The machine that runs although the name does not stand for it.
    outsider: Option<Outsider>,
    remove_after: Duration,
    is_stormy: bool,
    cluster: Option<Cluster>,
    owners: BTreeMap<(u64, u64), DirectoryId>,
}

pub(super) fn address(machine: usize) -> String {
    format!("m{machine}:1")
}

impl World {
    fn new(seed: u64, size: usize) -> Self {
        let mut random = Rng::with_seed(seed);
        let empty = |_| Standing { directory: random.u64(..), ..Standing::default() };
        let machines = (0..MACHINES).map(empty).map(|disk| Machine { disk, ..Machine::default() });
        let machines = machines.collect();
        Self {
            random,
            machines,
            size,
            outsider: None,
            remove_after: REMOVE_AFTER,
            is_stormy: true,
            cluster: None,
            owners: BTreeMap::new(),
        }
    }

    fn empty_disk(&mut self) -> Standing {
        Standing { directory: self.random.u64(..), ..Standing::default() }
    }

    fn report(&self, at: usize) -> Report {
        let led = self.cluster.as_ref().filter(|cluster| cluster.leader == Some(at));
        let rulings = |cluster: &Cluster| Rulings {
            numbers: cluster.numbers.clone(),
            released: cluster.retired.clone(),
            level: 0,
        };
        Report {
            standing: self.machines[at].disk.clone(),
            address: address(at),
            listed: self.machines[at].listed.clone(),
            expect: EXPECT,
            rulings: led.map(rulings),
            stays_out: self.machines[at].stays_out,
            ..Report::default()
        }
    }

    fn running(&self, cluster: u64) -> BTreeMap<u64, usize> {
        let node_of = |(at, machine): (usize, &Machine)| {
            let place = machine.disk.place.filter(|it| machine.is_up && it.cluster == cluster)?;
            Some((place.node, at))
        };
        self.machines.iter().enumerate().filter_map(node_of).collect()
    }

    fn crash(&mut self, at: usize) {
        self.machines[at].is_up = false;
        self.machines[at].round = None;
        self.machines[at].stays_out = true;
        if let Some(cluster) = self.cluster.as_mut().filter(|it| it.leader == Some(at)) {
            cluster.leader = None;
        }
    }

    /// Exchanges the machine's directory for its other one, or for an empty one.
    fn swap_disk(&mut self, at: usize, is_wipe: bool) {
        self.crash(at);
        let empty = self.empty_disk();
        let machine = &mut self.machines[at];
        let next = machine.other_disk.take_if(|_| !is_wipe).unwrap_or(empty);
        let former = std::mem::replace(&mut machine.disk, next);
        if !is_wipe {
            machine.other_disk = Some(former);
        }
    }

    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            let at = self.random.usize(..MACHINES);
            let is_started = at < self.size || self.outsider.is_some_and(|it| it.at == at);
            if !is_started || (self.is_stormy && self.random.u8(..20) == 0) {
                self.crash(at);
            } else {
                self.machines[at].is_up = true;
                // Some machines get far ahead of the others.
                (0..self.random.usize(1..=12)).for_each(|_| self.advance(at));
            }
            self.run_raft();
        }
    }

    /// Begins a round of the machine, asks one other machine, or ends the round.
    fn advance(&mut self, at: usize) {
        let Some((mut answers, mut unasked)) = self.machines[at].round.take() else {
            let is_seen = |_: &usize| !self.is_stormy || self.random.u8(..4) > 0;
            let mut seen: BTreeSet<usize> = (0..self.size).filter(is_seen).collect();
            seen.extend(self.outsider.filter(|it| it.at == at && it.lists_itself).map(|it| it.at));
            let has_failed = self.is_stormy && self.random.u8(..10) == 0;
            self.machines[at].listed =
                (!has_failed).then(|| seen.iter().copied().map(address).collect());

            let disk = &self.machines[at].disk;
            let founders = || disk.agreed.last().into_iter().flat_map(|plan| &plan.founders);
            let is_asked = |other: &usize| {
                let is_founder = founders().any(|(known, _)| *known == address(*other));
                *other != at && (seen.contains(other) || is_founder || disk.place.is_some())
            };
            let mut unasked: Vec<usize> = (0..MACHINES).filter(is_asked).collect();
            self.random.shuffle(&mut unasked);
            self.machines[at].round = Some((Answers::new(), unasked));
            return;
        };

        let Some(other) = unasked.pop() else { return self.conclude(at, answers) };
        if self.machines[other].is_up && !(self.is_stormy && self.random.u8(..8) == 0) {
            answers.insert(address(other), self.report(other));
        }
        self.machines[at].round = Some((answers, unasked));
    }

    fn conclude(&mut self, at: usize, mut answers: Answers) {
        let own = self.report(at);
        answers.insert(address(at), own.clone());
        self.machines[at].stays_out = stays_out(&own, &answers);
        if own.standing.place.is_some() {
            match verdict_on(&own, &answers) {
                Some(Verdict::Released | Verdict::Void) => self.set_aside(at),
                Some(Verdict::Foreign { .. }) => self.stop_as_foreign(at),
                _ if own.rulings.is_some() => self.lead(&answers),
                _ => {}
            }
            return;
        }

        let is_plan_overdue = self.size == EXPECT || self.is_hasty();
        let circumstances = Circumstances { may_bootstrap: true, is_plan_overdue };
        let disk = &mut self.machines[at].disk;
        match step_of_empty(&own, &answers, circumstances) {
            Step::Agree(plan) => disk.agreed.push(plan),
            Step::Want(cluster) => disk.wants = Some(cluster),
            Step::Take(place) => {
                disk.place = Some(place);
                let earlier = self.owners.insert((place.cluster, place.node), disk.directory);
                assert_eq!(earlier, None, "two directories have had {place:?}");
            }
            Step::Wait(_) => {}
        }
    }

    /// Whether silent founders are given up at once. Only safety can be asked for then.
    fn is_hasty(&self) -> bool {
        self.machines[0].disk.directory.is_multiple_of(2)
    }

    fn set_aside(&mut self, at: usize) {
        let place = self.machines[at].disk.place.unwrap();
        let is_needed = |it: &Cluster| it.id == place.cluster && !it.retired.contains(&place.node);
        assert!(!self.cluster.as_ref().is_some_and(is_needed), "{place:?} is set aside");
        self.swap_disk(at, true);
        self.machines[at].disk.wants = Some(place.cluster);
        self.machines[at].disk.was_removed_by_hand =
            self.outsider.is_some_and(|it| it.at == at && it.lists_itself);
    }

    /// All directories here are of one bootstrap, so only the founder of a void plan is foreign.
    fn stop_as_foreign(&mut self, at: usize) {
        let place = self.machines[at].disk.place.unwrap();
        let is_of_cluster = self.cluster.as_ref().is_some_and(|it| it.id == place.cluster);
        assert!(!is_of_cluster, "{place:?} is taken for a stranger");
        self.crash(at);
    }

    /// Lets time pass, bootstraps a plan that a majority has founded, and elects a leader.
    fn run_raft(&mut self) {
        for plan in self.machines.iter().filter_map(|machine| machine.disk.founded()) {
            let id = plan.cluster();
            let numbers = 1..=plan.founders.len() as u64;
            let founded = numbers.filter(|&node| self.owners.contains_key(&(id, node)));
            if 2 * founded.count() > plan.founders.len() {
                let seats = (1..).zip(&plan.founders).map(|(node, (at, _))| (node, seat(at, true)));
                let seats = seats.collect();
                let retired = BTreeSet::new();
                let numbers = BTreeMap::new();
                let cluster = self.cluster.get_or_insert(Cluster {
                    id,
                    seats,
                    retired,
                    leader: None,
                    numbers,
                });
                assert_eq!(cluster.id, id, "there are two clusters");
            }
        }

        let Some(running) = self.cluster.as_ref().map(|it| self.running(it.id)) else { return };
        let cluster = self.cluster.as_mut().unwrap();
        for (node, seat) in &mut cluster.seats {
            seat.silence =
                if running.contains_key(node) { Duration::ZERO } else { seat.silence + STEP };
        }
        if !has_majority(&cluster.seats, &running) {
            cluster.leader = None;
        } else if cluster.leader.is_none() {
            let is_voter = |node: &u64| cluster.seats.get(node).is_some_and(|seat| seat.is_voter);
            let voters: Vec<_> = running.iter().filter(|(node, _)| is_voter(node)).collect();
            cluster.leader = self.random.choice(voters).map(|(_, &at)| at);
            cluster.numbers.clear();
        }
    }

    fn lead(&mut self, answers: &Answers) {
        let running = self.running(self.cluster.as_ref().unwrap().id);
        let cluster = self.cluster.as_mut().unwrap();
        let situation = Situation {
            cluster: cluster.id,
            seats: &cluster.seats,
            retired: &cluster.retired,
            numbers: &cluster.numbers,
            answers,
            level: 0,
            have_all_groups_leaders: true,
            remove_after: self.remove_after,
        };

        let mut seats = cluster.seats.clone();
        let leaves = match situation.decide() {
            Some(Decision::Move { node, address }) => {
                seats.get_mut(&node).unwrap().address = address;
                None
            }
            Some(Decision::Admit { node, directory, address }) => {
                seats.insert(node, seat(&address, false));
                cluster.numbers.insert(directory, node);
                None
            }
            Some(Decision::Promote { node, replaces }) if running.contains_key(&node) => {
                seats.get_mut(&node).unwrap().is_voter = true;
                replaces
            }
            Some(Decision::Retire { learner: node } | Decision::Remove { voter: node }) => {
                Some(node)
            }
            _ => None,
        };

        if let Some(node) = leaves.filter(|node| seats.remove(node).unwrap().is_voter) {
            assert!(!cluster.seats[&node].silence.is_zero(), "node {node} answers, and is removed");
            assert!(seats.values().filter(|it| it.is_voter).count() >= EXPECT, "too few are left");
        }
        if has_majority(&seats, &running) {
            cluster.seats = seats;
            cluster.retired.extend(leaves);
            cluster
                .numbers
                .retain(|_, node| cluster.seats.get(node).is_some_and(|it| !it.is_voter));
        }
    }

    /// Moves the directory of each listed machine to the next one.
    fn rotate_disks(&mut self) {
        (0..self.size).for_each(|at| self.crash(at));
        self.machines[..self.size].rotate_right(1);
        for seat in self.cluster.as_mut().unwrap().seats.values_mut() {
            seat.silence = STEP;
        }
    }

    /// Ends the storm, and checks that the members then become the listed machines.
    fn check_settles(&mut self) {
        self.is_stormy = false;
        let is_settled = |world: &Self| {
            let Some(cluster) = &world.cluster else { return false };
            let running = world.running(cluster.id);
            let are_voters = cluster.seats.values().all(|seat| seat.is_voter);
            are_voters && running.len() == world.size && running.keys().eq(cluster.seats.keys())
        };
        for _ in 0..100 {
            if is_settled(self) {
                self.is_stormy = true;
                return;
            }
            self.run(10);
        }
        let disks: Vec<_> = self.machines.iter().map(|machine| &machine.disk).collect();
        panic!("stuck: {:?} {disks:#?}", self.cluster.as_ref().map(|cluster| &cluster.seats));
    }
}

pub(super) fn seat(address: &str, is_voter: bool) -> Seat {
    Seat { address: address.to_owned(), is_voter, silence: Duration::ZERO, match_index: 0 }
}

fn has_majority(seats: &BTreeMap<u64, Seat>, running: &BTreeMap<u64, usize>) -> bool {
    let voters = || seats.iter().filter(|(_, seat)| seat.is_voter);
    2 * voters().filter(|(node, _)| running.contains_key(node)).count() > voters().count()
}

/// Runs `scene` for each seed, or for the one in `OARLOCK_SEED`. `OARLOCK_SEEDS` asks for more.
fn for_each_seed(share: u64, scene: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let all = 0..number("OARLOCK_SEEDS").unwrap_or(SEEDS) / share;
    for seed in number("OARLOCK_SEED").map_or(all, |seed| seed..seed + 1) {
        assert!(std::panic::catch_unwind(|| scene(seed)).is_ok(), "OARLOCK_SEED={seed}");
    }
}

#[test]
fn differing_views_and_crashes_make_one_cluster() {
    for_each_seed(1, |seed| {
        let mut world = World::new(seed, MACHINES);
        world.run(100);
        if !world.is_hasty() {
            world.check_settles();
        }
    });
}

#[test]
fn two_directories_that_come_and_go_make_no_second_cluster() {
    for_each_seed(1, |seed| {
        let mut world = World::new(seed, EXPECT);
        for _ in 0..10 {
            let at = world.random.usize(..2);
            let steps = world.random.usize(..30);
            let is_wipe = world.random.u8(..4) == 0;
            world.run(steps);
            world.swap_disk(at, is_wipe);
        }
    });
}

#[test]
fn members_follow_the_list_and_no_number_is_used_twice() {
    for_each_seed(8, |seed| {
        let mut world = World::new(seed, EXPECT);
        world.run(50);
        world.check_settles();
        for size in [EXPECT, MACHINES, MACHINES, EXPECT] {
            world.size = size;
            // One machine loses its directory several times, also while it joins.
            let at = world.random.usize(..size);
            for _ in 0..if size == world.cluster.as_ref().unwrap().seats.len() { 4 } else { 0 } {
                let is_wipe = world.random.bool();
                let steps = world.random.usize(..40);
                world.swap_disk(at, is_wipe);
                world.run(steps);
            }
            world.check_settles();
        }
    });
}

#[test]
fn a_node_that_was_unlisted_and_removed_stays_out_until_it_is_listed() {
    for_each_seed(8, |seed| {
        let mut world = World::new(seed, EXPECT);
        world.check_settles();
        world.size = EXPECT + 1;
        world.check_settles();

        world.size = EXPECT;
        world.outsider = Some(Outsider { at: EXPECT, lists_itself: seed % 2 == 0 });
        world.is_stormy = false;
        world.run(100);
        let removed = world.machines[EXPECT].disk.place.unwrap().node;
        let cluster = world.cluster.as_mut().unwrap();
        cluster.seats.remove(&removed).unwrap();
        cluster.retired.insert(removed);
        cluster.leader = None;

        for is_stormy in [true, false] {
            world.is_stormy = is_stormy;
            world.run(150);
        }
        let cluster = world.cluster.as_ref().unwrap();
        assert_eq!((cluster.seats.len(), cluster.retired.len()), (EXPECT, 1), "it was added");
        assert_eq!(world.machines[EXPECT].disk.place, None, "it has set its directory aside");

        world.size = EXPECT + 1;
        world.check_settles();
    });
}

#[test]
fn a_node_that_comes_back_empty_while_all_addresses_rotate_is_replaced_at_once() {
    for_each_seed(8, |seed| {
        let mut world = World::new(seed, EXPECT);
        world.remove_after = Duration::MAX;
        world.check_settles();

        world.rotate_disks();
        let wiped = world.random.usize(..EXPECT);
        world.swap_disk(wiped, true);
        world.check_settles();
        assert_eq!(world.cluster.unwrap().retired.len(), 1);
    });
}

#[test]
fn a_node_that_joins_while_leaders_crash_keeps_the_number_that_it_takes() {
    for_each_seed(2, |seed| {
        let mut world = World::new(seed, EXPECT);
        world.remove_after = Duration::MAX;
        world.check_settles();

        world.size = MACHINES;
        for _ in 0..10 {
            world.run(5);
            if let Some(leader) = world.cluster.as_ref().unwrap().leader {
                world.crash(leader);
            }
        }
        world.check_settles();
        assert_eq!(world.owners.len(), MACHINES, "a node has had to join twice");
    });
}
