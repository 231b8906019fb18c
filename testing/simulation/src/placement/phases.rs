//! The phases of a run: a cluster starts, is reconfigured under faults, and must then become
//! stable.
//!
//! After the faults the controller first has to replace lost replicas without help. Then the
//! administrator removes or replaces the broken nodes, and every change must complete with replicas
//! and leaders spread evenly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use oarlock_raft::PeerId;
use oarlock_raft::simulation::is_bootstrapped;
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::Plan;

use super::config::{CLOCK_SPEED, STEADY_CLIENTS};
use super::entries::check_same_state;
use super::event::Event;
use super::node::{Fate, names};
use super::safety::Summary;
use super::world::World;
use crate::engine::Simulation;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::queues::model::RETURNED_WITHIN;

const FAULTS_LAST: Duration = secs(20);
/// This long after the faults have ended, every message that was sent during the faults has arrived or been lost.
const OLD_MESSAGES_LAST: Duration = secs(2);
/// How long a cluster that has lost a majority keeps running after the faults.
const LOST_MAJORITY_LASTS: Duration = secs(5);
/// Each condition must be met within this time.
const DEMAND_WITHIN: Duration = secs(90);
const POLL_INTERVAL: Duration = millis(250);

/// The result of testing a condition. The error says what is still missing.
type Demand = Result<(), String>;

fn demand(holds: bool, lack: impl FnOnce() -> String) -> Demand {
    if holds { Ok(()) } else { Err(lack()) }
}

impl World {
    pub(super) fn run_phases(&mut self) {
        if self.is_skipped {
            return;
        }

        for _ in 0..self.config.size {
            self.add_node();
        }
        self.wait_for(Invariant::ChangesEnd, |world| {
            let first = world.records.groups.get(&FIRST);
            demand(first.is_some_and(|it| is_bootstrapped(&it.members)), || "no cluster".to_owned())
        });

        for client in 0..STEADY_CLIENTS {
            self.engine.schedule(Duration::ZERO, Event::ClientWakes(client));
        }
        self.engine.schedule(Duration::ZERO, Event::AdministratorWakes);
        self.engine.schedule(Duration::ZERO, Event::AdministratorPolls);
        self.engine.schedule_within(secs(0)..self.config.faults.interval_max, Event::Fault);
        self.run_for(FAULTS_LAST);

        self.heal();
        self.run_for(OLD_MESSAGES_LAST);
        self.wait_for(Invariant::ReplicasAreMadeAnew, Self::are_groups_fully_replicated);

        self.administrator.only_repairs = true;
        self.wait_for(Invariant::MigrationsFinish, Self::have_moves_ended);
        self.wait_for(Invariant::ChangesEnd, Self::have_changes_ended);
        self.are_clients_resting = true;
        self.wait_for(Invariant::MigrationsFinish, Self::are_requests_answered);
        self.wait_for(Invariant::PlacementIsEven, Self::are_leaders_even);
        self.wait_for(Invariant::NothingLeftBehind, Self::are_folders_as_wanted);
        self.check_leases_end();
        self.wait_for(Invariant::ChangesEnd, |world| {
            world.have_changes_ended().and(world.have_replicas_caught_up())
        });

        if self.records.has_lost_majority {
            self.engine.count(Counter::MajoritiesLost);
            self.are_clients_resting = false;
            return self.run_for(LOST_MAJORITY_LASTS);
        }
        let spread = self.are_replicas_spread();
        self.engine.require(Invariant::PlacementIsEven, spread.is_ok(), || format!("{spread:?}"));
        self.check_final_states();
    }

    /// Runs until `is_met`, or until a group has lost a majority. Reports a violation of
    /// `invariant` if that takes too long.
    fn wait_for(&mut self, invariant: Invariant, is_met: impl Fn(&Self) -> Demand) {
        let deadline = self.engine.now + DEMAND_WITHIN;
        while !self.records.has_lost_majority {
            let Err(lack) = is_met(self) else { return self.engine.checks.passed(invariant) };
            if self.engine.now >= deadline {
                let state = self.describe();
                self.engine.require(invariant, false, || {
                    format!("after {DEMAND_WITHIN:?}, {lack}: {state}")
                });
            }
            self.run_for(POLL_INTERVAL);
        }
    }

    /// The healthy nodes that are not being drained.
    fn healthy_hosts(&self) -> Vec<PeerId> {
        let leaving = &self.records.controller.desired().leaving;
        let mut hosts = self.voters();
        hosts.retain(|node| self.nodes[node].fate == Fate::Healthy && !leaving.contains(node));
        hosts
    }

    /// Whether the replica `id` of `group` runs, and counts in a majority.
    fn is_healthy(&self, group: GroupId, id: PeerId) -> bool {
        let peer = self.nodes[&id.node()].replica(group).map(|replica| &replica.peer);
        peer.is_some_and(|it| {
            it.id() == id && it.configuration().is_voter(id) && it.health_issue().is_none()
        })
    }

    fn are_groups_fully_replicated(&self) -> Demand {
        let due = self.records.controller.desired().replicas_among(self.healthy_hosts().len());
        self.records.open_groups().skip(1).try_for_each(|(group, record)| {
            let healthy =
                record.members.voters().iter().filter(|it| self.is_healthy(group, **it)).count();
            demand(healthy >= due, || format!("{group} has {healthy} of {due} healthy replicas"))
        })
    }

    /// The plan of the first group's leader.
    fn plan(&self) -> Option<Plan> {
        let leader = *self.leaders(FIRST).first()?;
        Some(self.cluster_view(leader)?.input().plan())
    }

    fn have_moves_ended(&self) -> Demand {
        demand(self.records.controller.placement.next.is_none(), || "slots are moving".to_owned())
    }

    fn have_changes_ended(&self) -> Demand {
        let controller = &self.records.controller;
        let desired = controller.desired();
        let hosts = self.healthy_hosts();
        self.have_moves_ended()?;
        demand(self.administrator.change.is_none(), || "the nodes are changing".to_owned())?;
        demand(desired.leaving.is_empty(), || "nodes are leaving".to_owned())?;

        for group in controller.groups() {
            let wanted = self.wanted(group, &hosts);
            let due =
                if group == FIRST { hosts.len() } else { desired.replicas_among(hosts.len()) };
            let members = self.records.groups.get(&group).map(|record| &record.members);
            let are_members =
                members.is_some_and(|it| *it.voters() == wanted && it.members() == wanted);
            let are_healthy =
                wanted.iter().all(|it| hosts.contains(&it.node()) && self.is_healthy(group, *it));
            demand(wanted.len() == due && are_members && are_healthy, || {
                format!("{group} does not have {due} healthy replicas")
            })?;
        }
        demand(self.plan() == Some(Plan::default()), || "the planner is not done".to_owned())
    }

    fn wanted(&self, group: GroupId, hosts: &[PeerId]) -> BTreeSet<PeerId> {
        match self.records.replica_set(group) {
            Some(replica_set) => replica_set.wanted.clone(),
            None => hosts.iter().copied().filter(|_| group == FIRST).collect(),
        }
    }

    /// Checks that leaders are balanced. No group may have a voter on a node that leads at least two groups fewer than
    /// the node of the group's current leader.
    fn are_leaders_even(&self) -> Demand {
        let groups = self.records.controller.placement.settled.groups();
        let count = |node: PeerId| groups.keys().filter(|it| self.nodes[&node].leads(**it)).count();
        for (group, replica_set) in &self.records.controller.desired().groups {
            let nodes = replica_set.nodes();
            let leader = nodes.iter().find(|node| self.nodes[node].leads(*group));
            let is_even =
                leader.is_some_and(|it| nodes.iter().all(|other| count(*it) <= count(*other) + 1));
            demand(is_even, || format!("{group} should not be led by {leader:?}"))?;
        }
        Ok(())
    }

    /// Checks that replicas are balanced, so that no single move would improve the placement. A move is an improvement
    /// if the destination zone has fewer other replicas of the same group than the source zone. If the two zones are
    /// equal in that respect, a move is an improvement if the destination node has at least two replicas fewer than the
    /// source node.
    fn are_replicas_spread(&self) -> Demand {
        let replica_sets = &self.records.controller.desired().groups;
        let load =
            |node: PeerId| replica_sets.values().filter(|it| it.replica_on(node).is_some()).count();
        let zone = |node: PeerId| self.nodes[&node].zone.as_ref();

        for (group, replica_set) in replica_sets {
            let nodes = replica_set.nodes();
            for new in self.healthy_hosts().into_iter().filter(|host| !nodes.contains(host)) {
                for &old in &nodes {
                    let others = || nodes.iter().filter(|it| **it != old && zone(**it).is_some());
                    let neighbours = |node| others().filter(|it| zone(**it) == zone(node)).count();
                    let is_better = (neighbours(new), load(new)) < (neighbours(old), load(old) - 1);
                    demand(!is_better, || {
                        format!("{group} should move from S{old} to S{new}: {}", self.describe())
                    })?;
                }
            }
        }
        Ok(())
    }

    fn are_folders_as_wanted(&self) -> Demand {
        for node in self.healthy_hosts() {
            let folders = self.nodes[&node].folders.iter().skip(1);
            let held: BTreeMap<_, _> = folders.map(|(group, folder)| (*group, folder.id)).collect();
            let replica_sets = self.records.controller.desired().groups.iter();
            let wanted = replica_sets
                .filter_map(|(group, it)| Some((*group, it.replica_on(node)?)))
                .collect();
            demand(held == wanted, || format!("S{node} has folders of {:?}", held.keys()))?;
        }
        Ok(())
    }

    fn are_requests_answered(&self) -> Demand {
        demand(self.clients.iter().all(|it| it.open.is_none()), || "a request is open".to_owned())
    }

    /// Checks that each job whose worker never acknowledged it has returned to its queue. First waits until the leases
    /// of all such jobs must have expired.
    fn check_leases_end(&mut self) {
        if self.records.has_lost_majority || self.oracle.queues.are_leases_over() {
            return;
        }
        self.run_for(RETURNED_WITHIN / CLOCK_SPEED + 2 * self.config.tick_interval_max);
        let are_over = self.oracle.queues.are_leases_over();
        self.engine.require(Invariant::LeasesEnd, are_over, || {
            "a forgotten delivery has not returned".to_owned()
        });
    }

    fn have_replicas_caught_up(&self) -> Demand {
        self.records.groups.iter().try_for_each(|(group, record)| {
            let applied =
                |id: &PeerId| Some(self.nodes[&id.node()].replica(*group)?.peer.applied());
            let have_all =
                record.members.voters().iter().all(|it| applied(it) == Some(record.applied));
            demand(have_all, || format!("a replica of {group} lags"))
        })
    }

    /// Checks that each group has the keys of its slots and no others, at each of its replicas.
    fn check_final_states(&mut self) {
        let settled = self.records.controller.placement.settled.clone();
        self.check_settled(&settled);
        for (group, record) in &self.records.groups {
            let Some(reference) = &record.reference else { continue };
            self.oracle.check_served_keys(*group, reference, &mut self.engine.checks);
            for id in record.members.voters() {
                let replica = self.nodes[&id.node()].replica(*group).expect("it is healthy");
                check_same_state(replica, reference, &mut self.engine.checks);
            }
        }
    }

    /// The state of the cluster on one line, for a failure's message.
    fn describe(&self) -> String {
        let mut parts =
            vec![Summary(&self.records.controller).to_string(), format!("{:?}", self.plan())];
        for (group, record) in &self.records.groups {
            let members = &record.members;
            let leaders = names(&self.leaders(*group));
            parts.push(format!(
                "G{} {members} of {} led by [{leaders}]",
                group.0,
                names(&members.members())
            ));
        }
        for (id, node) in &self.nodes {
            parts.push(format!(
                "S{id} {:?} {}",
                node.fate,
                node.zone.as_deref().unwrap_or_default()
            ));
        }
        parts.join("; ")
    }
}
