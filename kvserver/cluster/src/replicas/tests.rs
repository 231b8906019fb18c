//! Tests the replica planner in a model cluster whose groups adopt the desired placement instantly. The simulation
//! tests cover delays and the remaining cases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oarlock_raft::{Change, Configuration, PeerId};

use super::desired::{PLACED_BY_CONTROLLER, PlacementStep, ReplicaSet};
use super::duties::LeaderDuty;
use super::observed::{NodeReport, ObservedPlacement, ReplicaReport};
use super::plan::{Action, Plan, Wait};
use super::planner::{PlannerInput, UNREACHABLE_TIMEOUT};
use crate::config::{FIRST, GroupId};
use crate::controller::cluster::{ClusterController, GroupChange};

const REPLACE_AFTER: Duration = Duration::from_secs(60);

struct World {
    controller: ClusterController,
    /// The nodes, with their zones.
    nodes: BTreeMap<PeerId, Option<String>>,
    silent: BTreeSet<PeerId>,
    silent_for: Duration,
    /// The nodes whose replicas have lost their folders, and have heard of no leader since.
    emptied: BTreeSet<PeerId>,
    /// The nodes whose replicas know that they have lost their folders.
    lost: BTreeSet<PeerId>,
    /// The nodes whose disks are full.
    full: BTreeSet<PeerId>,
    /// The voters of all groups, if they do not follow the desired placement.
    voters: Option<BTreeSet<PeerId>>,
    /// How many replicas were added to groups that were open.
    copies: usize,
}

impl World {
    /// A cluster with a node in each of `zones`, where `-` is no zone.
    fn new(zones: &str, groups: u16, replicas: u8) -> Self {
        let mut world = Self {
            controller: ClusterController::new(),
            nodes: BTreeMap::new(),
            silent: BTreeSet::new(),
            silent_for: Duration::ZERO,
            emptied: BTreeSet::new(),
            lost: BTreeSet::new(),
            full: BTreeSet::new(),
            voters: None,
            copies: 0,
        };
        zones.chars().for_each(|zone| world.add_node(zone));
        for change in [GroupChange::Replicas(Some(replicas)), GroupChange::Add(groups - 1)] {
            let settled = world.begin(change);
            world.come_to_rest();
            world.controller.settle(settled + 1);
        }
        world.come_to_rest();
        world.copies = 0;
        world
    }

    fn add_node(&mut self, zone: char) {
        let id = self.nodes.keys().last().map_or(1, |last| last.0 + 1);
        self.nodes.insert(PeerId(id), (zone != '-').then(|| zone.to_string()));
    }

    fn begin(&mut self, change: GroupChange) -> u64 {
        let settled = self.controller.placement.settled.num();
        self.controller
            .begin_change(settled, change, &[PLACED_BY_CONTROLLER.to_owned()], None)
            .unwrap();
        settled
    }

    fn report_of(&self, node: PeerId) -> NodeReport {
        let desired = self.controller.desired();
        let mut replicas = BTreeMap::new();
        for (&group, replica_set) in &desired.groups {
            let voters = self.voters.as_ref().unwrap_or(&replica_set.wanted);
            let Some(&id) = voters.iter().find(|it| it.node() == node) else { continue };
            let can_lead = |node| !self.silent.contains(&node) && !self.lost.contains(&node);
            let leads = voters.iter().find(|it| can_lead(it.node())) == Some(&id);
            let known = voters.iter().filter(|_| !self.emptied.contains(&node));
            let members = Configuration::of_voters(known.copied());
            let report =
                ReplicaReport { id, leads, members, is_settled: leads, ..Default::default() };
            replicas.insert(group, ReplicaReport { is_lost: self.lost.contains(&node), ..report });
        }
        let zone = self.nodes[&node].clone();
        let is_fit = !self.full.contains(&node);
        NodeReport { process: 1, zone, is_fit, roster_version: desired.version, replicas }
    }

    fn look<T>(&self, judge: impl FnOnce(PlannerInput<'_>) -> T) -> T {
        let nodes = &Configuration::of_voters(self.nodes.keys().copied());
        let before = Instant::now();
        let now = before + self.silent_for;
        let observed = &mut ObservedPlacement::default();
        observed.expect(nodes, before);
        for &node in self.nodes.keys() {
            observed.hear(node, Some(self.report_of(node)), before);
            observed.hear(node, (!self.silent.contains(&node)).then(|| self.report_of(node)), now);
        }
        let controller = &self.controller;
        judge(PlannerInput {
            controller,
            nodes,
            census: observed,
            replace_after: REPLACE_AFTER,
            now,
        })
    }

    /// Takes all steps that are due, and returns the last plan.
    fn come_to_rest(&mut self) -> Plan {
        for _ in 0..1000 {
            let plan = self.look(|input| input.plan());
            match plan.action.clone() {
                Some(Action::Steer(step)) => self.reconcile(step),
                Some(Action::Release(node)) => _ = self.nodes.remove(&node),
                Some(Action::Withdraw(_)) | None => return plan,
            }
        }
        panic!("the planner does not come to rest");
    }

    fn reconcile(&mut self, step: PlacementStep) {
        self.copies += usize::from(matches!(step, PlacementStep::Add(..)));
        self.controller.reconcile(self.controller.desired().version, step).unwrap();
    }

    fn nodes_of_groups(&self) -> Vec<BTreeSet<PeerId>> {
        self.controller.desired().groups.values().map(ReplicaSet::nodes).collect()
    }

    /// How often each node is among `nodes`.
    fn tally(&self, nodes: &[PeerId]) -> Vec<usize> {
        self.nodes.keys().map(|node| nodes.iter().filter(|it| *it == node).count()).collect()
    }

    fn loads(&self) -> Vec<usize> {
        self.tally(&self.nodes_of_groups().into_iter().flatten().collect::<Vec<_>>())
    }

    fn leads(&self) -> Vec<usize> {
        let leaders = self.look(|input| input.preferred_leaders(PeerId(1)));
        self.tally(&leaders.into_values().collect::<Vec<_>>())
    }
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

#[test]
fn replicas_and_leaders_are_even_within_one_as_nodes_join_and_leave() {
    for groups in [1, 2, 5, 6, 7, 16] {
        let mut world = World::new("---", groups, 3);
        for node in (4..=9).chain((4..=9).rev()).map(PeerId) {
            if world.nodes.contains_key(&node) {
                world.reconcile(PlacementStep::Drain([node].into()));
            } else {
                world.add_node('-');
            }
            assert_eq!(world.come_to_rest(), Plan::default());

            let case = format!("{groups} groups on {:?}", world.nodes_of_groups());
            assert!(world.nodes_of_groups().iter().all(|nodes| nodes.len() == 3), "{case}");
            assert!(spread(&world.loads()) <= 1 && spread(&world.leads()) <= 1, "{case}");
        }
        assert_eq!(world.nodes.len(), 3);
    }
}

#[test]
fn three_new_nodes_cost_no_more_copies_than_they_get_replicas() {
    let mut world = World::new("---", 6, 3);
    (0..3).for_each(|_| world.add_node('-'));
    world.come_to_rest();
    assert_eq!((world.loads(), world.leads(), world.copies), (vec![3; 6], vec![1; 6], 9));
}

#[test]
fn no_two_replicas_share_a_zone_once_there_are_enough_zones_even_if_nodes_are_uneven_then() {
    let mut world = World::new("aabb", 6, 3);
    world.add_node('c');
    world.come_to_rest();
    for nodes in world.nodes_of_groups() {
        let zones: BTreeSet<_> = nodes.iter().map(|node| &world.nodes[node]).collect();
        assert_eq!(zones.len(), 3, "{nodes:?}");
    }
    assert_eq!(world.loads(), [3, 3, 3, 3, 6]);
}

#[test]
fn a_silent_node_loses_its_replicas_after_the_stated_time_and_only_to_a_spare_node() {
    let mut world = World::new("---", 4, 3);
    world.silent.insert(PeerId(2));
    world.silent_for = REPLACE_AFTER;
    assert_eq!(world.come_to_rest().waits[0], Wait::Silent(GroupId(2), PeerId(2)));
    assert_eq!(world.loads(), [4, 4, 4]);

    world.add_node('-');
    world.silent_for = REPLACE_AFTER / 2;
    world.come_to_rest();
    assert_eq!(world.loads(), [4, 4, 4, 0]);

    world.silent_for = REPLACE_AFTER;
    world.come_to_rest();
    assert_eq!(world.loads(), [4, 0, 4, 4]);

    // It returns with ids that its groups have not retired.
    world.silent.clear();
    world.come_to_rest();
    assert_eq!(world.loads(), [3, 3, 3, 3]);
    let replica_sets = world.controller.desired().groups.values();
    assert!(replica_sets.filter_map(|it| it.replica_on(PeerId(2))).all(|id| id.generation() == 1));
}

#[test]
fn a_new_group_waits_for_a_silent_node_and_is_then_withdrawn() {
    let mut world = World::new("---", 2, 3);
    world.silent.insert(PeerId(3));
    let settled = world.begin(GroupChange::Add(1));
    assert_eq!(world.come_to_rest().waits, [Wait::Silent(GroupId(4), PeerId(3))]);

    world.silent_for = UNREACHABLE_TIMEOUT;
    assert_eq!(world.come_to_rest().action, Some(Action::Withdraw(PeerId(3))));
    world.controller.withdraw(settled, "a test".to_owned()).unwrap();
    let moves = world.controller.placement.moves();
    assert_eq!(world.controller.placement.to_discard(&moves), []);

    world.controller.settle_withdrawn(settled + 1, &moves);
    assert!(world.controller.placement.next.is_none() && world.controller.has_left(GroupId(4)));
}

#[test]
fn a_node_is_not_reported_as_unreachable_before_its_first_poll_has_completed() {
    let mut world = World::new("---", 1, 3);
    world.silent.insert(PeerId(3));
    world.reconcile(PlacementStep::Drain([PeerId(2)].into()));
    let waits_with_node_3_unheard = |input: PlannerInput<'_>| {
        let observed = &mut ObservedPlacement::default();
        observed.expect(input.nodes, input.now);
        for node in [1, 2].map(PeerId) {
            observed.hear(node, Some(world.report_of(node)), input.now);
        }
        PlannerInput { census: observed, ..input }.plan().waits
    };

    assert_eq!(world.look(waits_with_node_3_unheard)[0], Wait::Report(GroupId(2), PeerId(3)));
    assert_eq!(world.look(|it| it.plan().waits)[0], Wait::Silent(GroupId(2), PeerId(3)));
}

#[test]
fn a_node_is_not_drained_while_its_groups_need_it_for_a_majority() {
    let mut world = World::new("---", 2, 3);
    world.silent.insert(PeerId(3));
    world.reconcile(PlacementStep::Drain([PeerId(2)].into()));
    assert!(world.come_to_rest().waits.contains(&Wait::Drain(PeerId(2))));
    assert_eq!(world.loads(), [2, 2, 2]);

    world.begin(GroupChange::Cancel);
    world.silent.clear();
    assert_eq!((world.come_to_rest(), world.loads()), (Plan::default(), vec![2, 2, 2]));
}

#[test]
fn a_group_does_not_shrink_to_replicas_that_are_empty() {
    let mut world = World::new("---", 2, 3);
    world.emptied.extend([PeerId(2), PeerId(3)]);
    world.begin(GroupChange::Replicas(Some(1)));
    world.come_to_rest();
    assert_eq!(world.loads()[0], 2);
}

#[test]
fn a_replica_on_a_dead_node_is_replaced_in_one_change_so_that_healthy_ones_stay_a_majority() {
    let group = GroupId(2);
    let mut world = World::new("---", 2, 3);
    world.voters = Some([1, 2, 3].map(PeerId).into());
    world.add_node('-');
    world.nodes.remove(&PeerId(2));
    world.come_to_rest();

    let members = Configuration::of_voters([1, 2, 3].map(PeerId));
    let duty = world.look(|input| input.leader_duty(PeerId(1), group, &members, |_| true));
    let exchange = Change::default().adding(PeerId(4), "").removing(PeerId(2));
    assert_eq!(duty, Some(LeaderDuty::Change(exchange)));
}

#[test]
fn a_group_drops_its_healthy_replicas_one_at_a_time() {
    let mut world = World::new("---", 2, 3);
    world.voters = Some([1, 2, 3].map(PeerId).into());
    world.begin(GroupChange::Replicas(Some(1)));
    world.come_to_rest();
    assert!(world.nodes_of_groups().iter().all(|nodes| nodes.len() == 2));
}

#[test]
fn a_group_whose_only_wanted_replica_is_lost_gets_another_from_a_dropped_one() {
    let group = GroupId(2);
    let mut world = World::new("---", 1, 3);
    world.voters = Some([1, 2, 3].map(PeerId).into());
    world.begin(GroupChange::Replicas(Some(1)));
    for node in [2, 3] {
        world.reconcile(PlacementStep::Drop(group, PeerId(node)));
    }
    world.lost.insert(PeerId(1));
    world.come_to_rest();

    let members = Configuration::of_voters([1, 2, 3].map(PeerId));
    let duty = world.look(|input| input.leader_duty(PeerId(2), group, &members, |_| true));
    let shrink = Change::default().removing(PeerId(1)).removing(PeerId(3));
    assert_eq!(duty, Some(LeaderDuty::Change(shrink)));

    world.voters = Some([PeerId(2)].into());
    assert_eq!(world.come_to_rest().waits, [Wait::Copy(group, PeerId(1))]);
}

#[test]
fn a_dropped_leader_hands_over_to_no_replica_that_is_lost() {
    let group = GroupId(2);
    let mut world = World::new("---", 2, 3);
    let members = Configuration::of_voters([1, 2, 3].map(PeerId));
    world.reconcile(PlacementStep::Drop(group, PeerId(1)));
    world.lost.insert(PeerId(2));

    let duty = world.look(|input| input.leader_duty(PeerId(1), group, &members, |_| true));
    assert_eq!(duty, Some(LeaderDuty::HandOver(PeerId(3))));
}

#[test]
fn group_one_discards_the_copied_data_when_the_removal_of_the_last_other_group_is_cancelled() {
    let mut world = World::new("---", 2, 3);
    for change in [GroupChange::Remove(GroupId(3)), GroupChange::Replicas(None)] {
        let settled = world.begin(change);
        world.controller.settle(settled + 1);
    }
    world.begin(GroupChange::Remove(GroupId(2)));

    let placement = &world.controller.placement;
    let moves = placement.moves();
    assert!(!moves.is_empty() && moves.iter().all(|it| it.to == FIRST));
    assert_eq!(placement.to_discard(&moves), moves);
}

#[test]
fn a_full_node_is_drained_before_its_replacement_if_a_group_needs_its_vote() {
    for (replicas, silent, is_drained) in [(1, None, true), (3, None, false), (3, Some(3), true)] {
        let mut world = World::new("---", 2, replicas);
        let node = *world.nodes_of_groups()[0].first().unwrap();
        world.full.insert(node);
        world.silent.extend(silent.map(PeerId));

        let addition = Change::default().adding(PeerId(4), "d:4");
        let before = world.look(|input| input.before_drain(&addition.clone().removing(node)));
        assert_eq!(before, Ok(is_drained.then_some(addition)), "{replicas} replicas");
    }
}
