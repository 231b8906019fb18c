//! Brings the records up to date after each step of a replica, and checks the safety invariants.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::{Configuration, PeerId};
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::{ClusterController, Direction, ReplicaSet};
use oarlock_shards::{Config, GroupId};

use super::config::SHARDS;
use super::event::Run;
use super::node::{Replica, names};
use super::world::World;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};

/// For this long after a replica was lost, its leader may still consider it healthy. The replica's last reply may be
/// delayed in the network, and the leader treats a reply as recent for one election timeout after it arrives.
const LOSS_UNNOTICED: Duration = secs(3);

impl World {
    pub(super) fn observe(&mut self, run: Run) {
        let Run { node, group, .. } = run;
        let replica = self.replica(run).expect("it has taken a step");
        let id = replica.peer.id();
        let leads = replica.peer.is_leader();
        let bootstraps = leads && !replica.had_log;
        replica.had_log |= leads || replica.peer.last().index > 0;
        if group != FIRST && self.records.is_obsolete(group, id) {
            return;
        }
        if bootstraps {
            self.on_bootstrap(group, id);
        }

        let Replica { peer, .. } = self.nodes[&node].replica(group).expect("it runs");
        let record = self.records.groups.entry(group).or_default();
        let applied = peer.applied();
        let has_committed = peer.commit_index() > record.commit_index;
        record.commit_index = record.commit_index.max(peer.commit_index());

        let committed = peer.committed_configuration();
        let members = (has_committed && *committed != record.members).then(|| committed.clone());

        let latest = peer.configuration();
        let is_latest_leader = leads && peer.current_term() >= record.term;
        record.term = record.term.max(if leads { peer.current_term() } else { 0 });
        let is_known =
            members.is_none() && (*latest == record.members || record.proposed.contains(latest));
        let proposed = (is_latest_leader && !is_known).then(|| latest.clone());

        self.apply_entries(group, applied);
        self.compare_with_reference(run);
        if is_latest_leader {
            self.note_unapplied_entries(run);
        }
        if let Some(members) = members {
            self.on_members(group, members);
        }
        if let Some(proposed) = proposed {
            self.on_proposal(group, proposed);
        }
    }

    /// Called when replica `id` has become leader with an empty log.
    fn on_bootstrap(&mut self, group: GroupId, id: PeerId) {
        self.engine.record(
            "FOUND",
            &[group.0, id.0],
            format_args!("G{} by {}", group.0, names([&id])),
        );
        let record = self.records.groups.entry(group).or_default();
        let is_again = std::mem::replace(&mut record.is_bootstrapped, true);
        // A group must be bootstrapped only once. The exception is group 1, which may need several elections to form
        // the cluster. That is harmless while nothing is committed.
        let is_harmless = !is_again || (group == FIRST && record.commit_index == 0);
        self.engine.require(Invariant::BootstrappedOnce, is_harmless, || {
            format!("S{id} bootstraps {group} a second time")
        });
    }

    /// Called when `group` has applied an entry, and now serves `shards`.
    pub(super) fn on_shards(&mut self, group: GroupId, shards: BTreeSet<u16>) {
        for (other, record) in self.records.groups.iter().filter(|(other, _)| **other != group) {
            self.engine.require(Invariant::OneOwner, record.shards.is_disjoint(&shards), || {
                format!(
                    "{group} serves the shards {shards:?}, and {other} serves {:?}",
                    record.shards
                )
            });
        }
        let may_serve = shards.is_empty() || self.records.controller.is_open(group);
        self.engine.require(Invariant::SlotsAfterAllVote, may_serve, || {
            format!("{group} serves {shards:?} during its bootstrap")
        });
        self.records.groups.entry(group).or_default().shards = shards;
    }

    /// Called when a leader of `group` has appended the configuration `proposed`.
    fn on_proposal(&mut self, group: GroupId, proposed: Configuration) {
        let records = &mut self.records;
        records.groups.entry(group).or_default().proposed.push(proposed);
        let is_unnoticed =
            records.losses.last_at.is_some_and(|at| self.engine.now < at + LOSS_UNNOTICED);
        if is_unnoticed && records.controller.is_open(group) {
            records.has_lost_majority |= records.lacks_majority(group, &records.losses);
        }
    }

    /// Called when `group` has committed the configuration `members`.
    fn on_members(&mut self, group: GroupId, members: Configuration) {
        self.engine.record("CONF", &[group.0], format_args!("G{} {members}", group.0));
        self.engine.count(Counter::Configurations);
        let records = &mut self.records;
        let record = records.groups.entry(group).or_default();
        let former = std::mem::replace(&mut record.members, members.clone());
        record.proposed.clear();

        if let Some(replica_set) = records.replica_set(group) {
            let undone = &replica_set.wanted & members.retired();
            self.engine.require(Invariant::NoChangeIsUndone, undone.is_empty(), || {
                format!("{group} has removed {}, which the controller wants", names(&undone))
            });
        }
        if group != FIRST {
            return;
        }

        let has_left = |node: &PeerId| former.is_voter(*node) && !members.is_member(*node);
        for node in (&former.members() - &records.replaced).into_iter().filter(has_left) {
            for (other, record) in records.open_groups().skip(1) {
                let mut replicas = record.members.members().into_iter();
                let votes = replicas.any(|it| it.node() == node && record.members.is_voter(it));
                self.engine.require(Invariant::NodesLeaveLast, !votes, || {
                    format!("S{node} has left the first group, but {other} is {}", record.members)
                });
            }
        }
    }

    /// Called when the first group has applied an entry, and the controller's state is now
    /// `latest`.
    pub(super) fn on_controller(&mut self, latest: Arc<ClusterController>) {
        if latest == self.records.controller {
            return;
        }
        let former = std::mem::replace(&mut self.records.controller, Arc::clone(&latest));
        let placement = &latest.placement;
        let numbers =
            [placement.settled.num(), placement.next.is_some().into(), latest.desired().version];
        self.engine.record("CTRL", &numbers, format_args!("{}", Summary(&latest)));

        if latest.direction().withdraws() {
            self.records.withdrawn.extend(placement.next.iter().map(Config::num));
        }

        let mut touched = self.leaders(FIRST);
        for (group, replica_set) in &latest.desired().groups {
            let before = former.desired().groups.get(group);
            if before != Some(replica_set) {
                self.on_replica_set(*group, before.unwrap_or(&ReplicaSet::default()), replica_set);
                touched.extend(replica_set.nodes());
            }
        }
        if placement.settled.num() > former.placement.settled.num() {
            self.check_withdrawal(&former, &latest);
            if placement.next.is_none() {
                self.check_settled(&placement.settled);
            }
        }
        self.records.groups.retain(|group, _| !latest.has_left(*group));

        self.maybe_schedule_fault(&touched, millis(800));
    }

    fn on_replica_set(&mut self, group: GroupId, former: &ReplicaSet, replica_set: &ReplicaSet) {
        let records = &mut self.records;
        records
            .dropped
            .extend(former.wanted.difference(&replica_set.wanted).map(|it| (group, *it)));
        let again = replica_set.wanted.iter().find(|it| records.dropped.contains(&(group, **it)));
        self.engine.require(Invariant::ReplicasAreWantedOnce, again.is_none(), || {
            format!("the controller has dropped {} of {group}, and wants it again", names(again))
        });

        if replica_set.first_generation != former.first_generation {
            let was_open = former.founding.is_none() && !former.wanted.is_empty();
            self.engine.require(Invariant::BootstrappedOnce, !was_open, || {
                format!("the controller bootstraps {group} again")
            });
            self.engine.count(Counter::BootstrapsRepeated);
            records.groups.remove(&group);
        } else if former.founding.is_some() && replica_set.founding.is_none() {
            let members = &records.groups.entry(group).or_default().members;
            self.engine.require(
                Invariant::SlotsAfterAllVote,
                replica_set.wanted.is_subset(members.voters()),
                || {
                    format!(
                        "{group} may get slots as {members}, but wants {}",
                        names(&replica_set.wanted)
                    )
                },
            );
            self.engine.count(Counter::GroupsOpened);
            records.has_lost_majority |= records.lacks_majority(group, &records.losses);
        } else if replica_set.founding.is_none() {
            let added = replica_set.wanted.difference(&former.wanted).count();
            self.engine.counters.add(Counter::ReplicasAdded, added as u64);
        }
    }

    /// Checks a cancelled change of slot ownership, given the controller's state before and after an entry. The change
    /// may be marked as finished only when its slots are back at their original owners, or are being moved back.
    fn check_withdrawal(&mut self, former: &ClusterController, latest: &ClusterController) {
        if former.direction() != Direction::Withdrawing {
            return;
        }
        let owners =
            |config: &Config| (0..SHARDS).map(|shard| config.owner(shard)).collect::<Vec<_>>();
        let before = owners(&former.placement.settled);
        let mut configs = latest.placement.next.iter().chain([&latest.placement.settled]);
        self.engine.require(
            Invariant::WithdrawalsHold,
            configs.any(|it| owners(it) == before),
            || {
                format!(
                    "the change was withdrawn, but the controller goes on to {}",
                    Summary(latest)
                )
            },
        );
        self.engine.count(Counter::ChangesWithdrawn);
        self.engine.counters.add(Counter::SlotsReturned, latest.placement.next.is_some().into());
    }

    /// Called when all migrations for the slot assignment `settled` have finished. Checks that each group serves the
    /// slot ranges (shards) that `settled` assigns to it, and stores no data of any other range.
    pub(super) fn check_settled(&mut self, settled: &Config) {
        self.engine.count(Counter::ConfigurationsSettled);
        for (group, record) in &self.records.groups {
            let due = (0..SHARDS).filter(|shard| settled.owner(*shard) == Some(*group)).collect();
            self.engine.require(Invariant::NothingLeftBehind, record.shards == due, || {
                format!("{group} serves the shards {:?}, and should serve {due:?}", record.shards)
            });

            let has_left = self.records.controller.has_left(*group);
            let Some(reference) = record.reference.as_ref().filter(|_| !has_left) else { continue };
            for shard in (0..SHARDS).filter(|shard| !due.contains(shard)) {
                let keyspace = reference.store.keyspace();
                let left = keyspace.moving_records(settled.slots_of(shard), None).count();
                self.engine.require(Invariant::NothingLeftBehind, left == 0, || {
                    format!("{group} still holds {left} records of shard {shard}")
                });
            }
        }
    }

    /// Checks that the replica `id` of `group`, which a node has deleted, was not a voter.
    pub(super) fn check_deletion(&mut self, group: GroupId, id: PeerId) {
        let record = self.records.groups.get(&group);
        let members = record.map(|it| &it.members).filter(|_| !self.records.is_obsolete(group, id));
        let votes = members.is_some_and(|members| members.is_voter(id));
        self.engine.require(Invariant::ReplicasAreDeletedLast, !votes, || {
            format!("S{id} deletes {}, which is a voter of {group}", names([&id]))
        });
        self.engine.count(Counter::ReplicasDeleted);
    }
}

/// Shows the controller's state on one line.
pub(super) struct Summary<'a>(pub(super) &'a ClusterController);

impl std::fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let placement = &self.0.placement;
        for config in [&placement.settled].into_iter().chain(&placement.next) {
            let owners = (0..SHARDS).filter_map(|shard| Some(config.owner(shard)?.0));
            write!(f, "#{} {:?} ", config.num(), owners.collect::<Vec<_>>())?;
        }
        let desired = self.0.desired();
        write!(f, "{:?} v{} replicas={:?}", self.0.direction(), desired.version, desired.replicas)?;
        write!(f, " leaving={:?}", desired.leaving.iter().map(|node| node.0).collect::<Vec<_>>())?;
        for (group, replica_set) in &desired.groups {
            let state = if replica_set.founding.is_some() { " founding" } else { "" };
            write!(f, " G{}{state} {{{}}}", group.0, names(&replica_set.wanted))?;
        }
        Ok(())
    }
}
