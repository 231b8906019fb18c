//! A model of machines that run the rules, with crashes, wipes, lost messages and differing views of
//! the list. Raft is modelled as an atomic membership change that needs the usual majorities.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;

use crate::discovery::leader::{Decision, MemberState, Situation};
use crate::discovery::report::{DirectoryId, DurableState, LeaderDecisions, Replies, Report};
use crate::discovery::rules::{Circumstances, Step, Verdict, next_step, stays_out, verdict_on};

const SEEDS: u64 = 400;
const EXPECT: usize = 3;
const MACHINES: usize = 5;
/// A step of the model is 100 ms.
const STEP: Duration = Duration::from_millis(100);
pub(super) const REMOVE_AFTER: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Machine {
    disk: DurableState,
    /// The directory that is hidden or unmounted at the moment.
    other_disk: Option<DurableState>,
    is_up: bool,
    listed: Option<BTreeSet<String>>,
    stays_out: bool,
    /// The replies of the current round, and the machines that it has yet to ask.
    round: Option<(Replies, Vec<usize>)>,
}

/// A cluster that a majority of its founders has founded.
struct Cluster {
    id: u64,
    member_states: BTreeMap<u64, MemberState>,
    retired: BTreeSet<u64>,
    leader: Option<usize>,
    assigned_ids: BTreeMap<DirectoryId, u64>,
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
    /// The number of machines that the DNS name resolves to.
    size: usize,
    /// A machine that runs although the DNS name does not resolve to it.
    outsider: Option<Outsider>,
    remove_after: Duration,
    injects_faults: bool,
    cluster: Option<Cluster>,
    owners: BTreeMap<(u64, u64), DirectoryId>,
}

pub(super) fn address(machine: usize) -> String {
    format!("m{machine}:1")
}

impl World {
    fn new(seed: u64, size: usize) -> Self {
        let mut random = Rng::with_seed(seed);
        let empty = |_| DurableState { directory: random.u64(..), ..DurableState::default() };
        let machines = (0..MACHINES).map(empty).map(|disk| Machine { disk, ..Machine::default() });
        let machines = machines.collect();
        Self {
            random,
            machines,
            size,
            outsider: None,
            remove_after: REMOVE_AFTER,
            injects_faults: true,
            cluster: None,
            owners: BTreeMap::new(),
        }
    }

    fn empty_disk(&mut self) -> DurableState {
        DurableState { directory: self.random.u64(..), ..DurableState::default() }
    }

    fn report(&self, at: usize) -> Report {
        let led = self.cluster.as_ref().filter(|cluster| cluster.leader == Some(at));
        let decisions = |cluster: &Cluster| LeaderDecisions {
            assigned_ids: cluster.assigned_ids.clone(),
            released: cluster.retired.clone(),
            level: 0,
        };
        Report {
            state: self.machines[at].disk.clone(),
            address: address(at),
            listed: self.machines[at].listed.clone(),
            expect: EXPECT,
            decisions: led.map(decisions),
            stays_out: self.machines[at].stays_out,
            ..Report::default()
        }
    }

    fn running(&self, cluster: u64) -> BTreeMap<u64, usize> {
        let node_of = |(at, machine): (usize, &Machine)| {
            let identity =
                machine.disk.identity.filter(|it| machine.is_up && it.cluster == cluster)?;
            Some((identity.node, at))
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
            if !is_started || (self.injects_faults && self.random.u8(..20) == 0) {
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
        let Some((mut replies, mut unasked)) = self.machines[at].round.take() else {
            let is_seen = |_: &usize| !self.injects_faults || self.random.u8(..4) > 0;
            let mut seen: BTreeSet<usize> = (0..self.size).filter(is_seen).collect();
            seen.extend(self.outsider.filter(|it| it.at == at && it.lists_itself).map(|it| it.at));
            let has_failed = self.injects_faults && self.random.u8(..10) == 0;
            self.machines[at].listed =
                (!has_failed).then(|| seen.iter().copied().map(address).collect());

            let disk = &self.machines[at].disk;
            let founders =
                || disk.accepted.last().into_iter().flat_map(|proposal| &proposal.founders);
            let is_asked = |other: &usize| {
                let is_founder = founders().any(|(known, _)| *known == address(*other));
                *other != at && (seen.contains(other) || is_founder || disk.identity.is_some())
            };
            let mut unasked: Vec<usize> = (0..MACHINES).filter(is_asked).collect();
            self.random.shuffle(&mut unasked);
            self.machines[at].round = Some((Replies::new(), unasked));
            return;
        };

        let Some(other) = unasked.pop() else { return self.conclude(at, replies) };
        if self.machines[other].is_up && !(self.injects_faults && self.random.u8(..8) == 0) {
            replies.insert(address(other), self.report(other));
        }
        self.machines[at].round = Some((replies, unasked));
    }

    fn conclude(&mut self, at: usize, mut replies: Replies) {
        let own = self.report(at);
        replies.insert(address(at), own.clone());
        self.machines[at].stays_out = stays_out(&own, &replies);
        if own.state.identity.is_some() {
            match verdict_on(&own, &replies) {
                Some(Verdict::Released | Verdict::Void) => self.set_aside(at),
                Some(Verdict::Foreign { .. }) => self.stop_as_foreign(at),
                _ if own.decisions.is_some() => self.lead(&replies),
                _ => {}
            }
            return;
        }

        let is_proposal_overdue = self.size == EXPECT || self.is_hasty();
        let circumstances = Circumstances { may_bootstrap: true, is_proposal_overdue };
        let disk = &mut self.machines[at].disk;
        match next_step(&own, &replies, circumstances) {
            Step::Accept(proposal) => disk.accepted.push(proposal),
            Step::Join(cluster) => disk.joining = Some(cluster),
            Step::Adopt(identity) => {
                disk.identity = Some(identity);
                let earlier = self.owners.insert((identity.cluster, identity.node), disk.directory);
                assert_eq!(earlier, None, "two directories have had {identity:?}");
            }
            Step::Wait(_) => {}
        }
    }

    /// Whether nodes stop waiting for unreachable founders immediately. Only safety is checked then, not liveness.
    fn is_hasty(&self) -> bool {
        self.machines[0].disk.directory.is_multiple_of(2)
    }

    fn set_aside(&mut self, at: usize) {
        let identity = self.machines[at].disk.identity.unwrap();
        let is_needed =
            |it: &Cluster| it.id == identity.cluster && !it.retired.contains(&identity.node);
        assert!(!self.cluster.as_ref().is_some_and(is_needed), "{identity:?} is set aside");
        self.swap_disk(at, true);
        self.machines[at].disk.joining = Some(identity.cluster);
        self.machines[at].disk.was_removed_by_hand =
            self.outsider.is_some_and(|it| it.at == at && it.lists_itself);
    }

    /// All directories in the model stem from one bootstrap. So a node may stop for being in the wrong cluster only if
    /// it has founded a proposal that was superseded.
    fn stop_as_foreign(&mut self, at: usize) {
        let identity = self.machines[at].disk.identity.unwrap();
        let is_of_cluster = self.cluster.as_ref().is_some_and(|it| it.id == identity.cluster);
        assert!(!is_of_cluster, "{identity:?} is taken for a stranger");
        self.crash(at);
    }

    /// Lets time pass, bootstraps a proposal that a majority has founded, and elects a leader.
    fn run_raft(&mut self) {
        for proposal in self.machines.iter().filter_map(|machine| machine.disk.founded()) {
            let id = proposal.cluster();
            let node_ids = 1..=proposal.founders.len() as u64;
            let founded = node_ids.filter(|&node| self.owners.contains_key(&(id, node)));
            if 2 * founded.count() > proposal.founders.len() {
                let member_states = (1..)
                    .zip(&proposal.founders)
                    .map(|(node, (at, _))| (node, member_state(at, true)));
                let member_states = member_states.collect();
                let retired = BTreeSet::new();
                let assigned_ids = BTreeMap::new();
                let cluster = self.cluster.get_or_insert(Cluster {
                    id,
                    member_states,
                    retired,
                    leader: None,
                    assigned_ids,
                });
                assert_eq!(cluster.id, id, "there are two clusters");
            }
        }

        let Some(running) = self.cluster.as_ref().map(|it| self.running(it.id)) else { return };
        let cluster = self.cluster.as_mut().unwrap();
        for (node, member_state) in &mut cluster.member_states {
            member_state.silence = if running.contains_key(node) {
                Duration::ZERO
            } else {
                member_state.silence + STEP
            };
        }
        if !has_majority(&cluster.member_states, &running) {
            cluster.leader = None;
        } else if cluster.leader.is_none() {
            let is_voter = |node: &u64| {
                cluster.member_states.get(node).is_some_and(|member_state| member_state.is_voter)
            };
            let voters: Vec<_> = running.iter().filter(|(node, _)| is_voter(node)).collect();
            cluster.leader = self.random.choice(voters).map(|(_, &at)| at);
            cluster.assigned_ids.clear();
        }
    }

    fn lead(&mut self, replies: &Replies) {
        let running = self.running(self.cluster.as_ref().unwrap().id);
        let cluster = self.cluster.as_mut().unwrap();
        let situation = Situation {
            cluster: cluster.id,
            member_states: &cluster.member_states,
            retired: &cluster.retired,
            assigned_ids: &cluster.assigned_ids,
            replies,
            level: 0,
            have_all_groups_leaders: true,
            remove_after: self.remove_after,
        };

        let mut member_states = cluster.member_states.clone();
        let leaves = match situation.decide() {
            Some(Decision::Move { node, address }) => {
                member_states.get_mut(&node).unwrap().address = address;
                None
            }
            Some(Decision::Admit { node, directory, address }) => {
                member_states.insert(node, member_state(&address, false));
                cluster.assigned_ids.insert(directory, node);
                None
            }
            Some(Decision::Promote { node, replaces }) if running.contains_key(&node) => {
                member_states.get_mut(&node).unwrap().is_voter = true;
                replaces
            }
            Some(Decision::Retire { learner: node } | Decision::Remove { voter: node }) => {
                Some(node)
            }
            _ => None,
        };

        if let Some(node) = leaves.filter(|node| member_states.remove(node).unwrap().is_voter) {
            assert!(
                !cluster.member_states[&node].silence.is_zero(),
                "node {node} answers, and is removed"
            );
            assert!(
                member_states.values().filter(|it| it.is_voter).count() >= EXPECT,
                "too few are left"
            );
        }
        if has_majority(&member_states, &running) {
            cluster.member_states = member_states;
            cluster.retired.extend(leaves);
            cluster
                .assigned_ids
                .retain(|_, node| cluster.member_states.get(node).is_some_and(|it| !it.is_voter));
        }
    }

    /// Moves the directory of each listed machine to the next one.
    fn rotate_disks(&mut self) {
        (0..self.size).for_each(|at| self.crash(at));
        self.machines[..self.size].rotate_right(1);
        for member_state in self.cluster.as_mut().unwrap().member_states.values_mut() {
            member_state.silence = STEP;
        }
    }

    /// Stops injecting faults, and checks that the members then become the listed machines.
    fn check_settles(&mut self) {
        self.injects_faults = false;
        let is_settled = |world: &Self| {
            let Some(cluster) = &world.cluster else { return false };
            let running = world.running(cluster.id);
            let are_voters =
                cluster.member_states.values().all(|member_state| member_state.is_voter);
            are_voters
                && running.len() == world.size
                && running.keys().eq(cluster.member_states.keys())
        };
        for _ in 0..100 {
            if is_settled(self) {
                self.injects_faults = true;
                return;
            }
            self.run(10);
        }
        let disks: Vec<_> = self.machines.iter().map(|machine| &machine.disk).collect();
        panic!(
            "stuck: {:?} {disks:#?}",
            self.cluster.as_ref().map(|cluster| &cluster.member_states)
        );
    }
}

pub(super) fn member_state(address: &str, is_voter: bool) -> MemberState {
    MemberState { address: address.to_owned(), is_voter, silence: Duration::ZERO, match_index: 0 }
}

fn has_majority(
    member_states: &BTreeMap<u64, MemberState>,
    running: &BTreeMap<u64, usize>,
) -> bool {
    let voters = || member_states.iter().filter(|(_, member_state)| member_state.is_voter);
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
fn exactly_one_cluster_forms_despite_differing_member_lists_and_crashes() {
    for_each_seed(1, |seed| {
        let mut world = World::new(seed, MACHINES);
        world.run(100);
        if !world.is_hasty() {
            world.check_settles();
        }
    });
}

#[test]
fn swapping_and_wiping_two_directories_causes_no_split_brain() {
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
fn members_follow_the_list_and_no_node_id_is_used_twice() {
    for_each_seed(8, |seed| {
        let mut world = World::new(seed, EXPECT);
        world.run(50);
        world.check_settles();
        for size in [EXPECT, MACHINES, MACHINES, EXPECT] {
            world.size = size;
            // One machine loses its directory several times, also while it joins.
            let at = world.random.usize(..size);
            for _ in
                0..if size == world.cluster.as_ref().unwrap().member_states.len() { 4 } else { 0 }
            {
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
        world.injects_faults = false;
        world.run(100);
        let removed = world.machines[EXPECT].disk.identity.unwrap().node;
        let cluster = world.cluster.as_mut().unwrap();
        cluster.member_states.remove(&removed).unwrap();
        cluster.retired.insert(removed);
        cluster.leader = None;

        for injects_faults in [true, false] {
            world.injects_faults = injects_faults;
            world.run(150);
        }
        let cluster = world.cluster.as_ref().unwrap();
        assert_eq!(
            (cluster.member_states.len(), cluster.retired.len()),
            (EXPECT, 1),
            "it was added"
        );
        assert_eq!(world.machines[EXPECT].disk.identity, None, "it has set its directory aside");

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
fn a_node_that_joins_while_leaders_crash_keeps_the_id_that_it_adopts() {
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
