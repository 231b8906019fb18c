//! The planner decides where replicas go. It compares the replicas that each group should have (the *desired*
//! placement) with those that the nodes report (the *observed* placement), and chooses one step.
//!
//! For each group, it tries these rules in order:
//!
//! 1. Bootstrap a new group, or adopt a group that was created at level 1.
//! 2. Drop a useless replica: one that has lost its data, or whose initial copy cannot finish.
//! 3. Add a replica, if too few are on nodes that stay in the cluster. If it replaces a replica on an unreachable node,
//!    drop that one in the same step. Otherwise the new replica would become an additional voter beside a dead one, and
//!    every majority would need it.
//! 4. Drop a replica, if the group has enough without it.
//!
//! When none of these rules applies to any group, the planner rebalances. It adds a replica on a node where that
//! improves the spread over zones and nodes. The group then has one replica too many, so rule 4 later drops its
//! worst-placed one.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oarlock_raft::{Configuration, PeerId};

use super::allocation::Allocation;
use super::desired::{DesiredPlacement, Founding, PlacementStep, ReplicaSet, decode_voters};
use super::observed::{ObservedPlacement, REPORT_LIFETIME};
use super::plan::{Action, Plan, Wait};
use crate::config::GroupId;
use crate::controller::cluster::{ClusterController, Direction};
use crate::mistake::mistake;

/// How long the planner waits for an unreachable node that is receiving a new replica, or that is needed to bootstrap a
/// group. After this time it abandons the copy or the bootstrap.
pub const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);

/// All inputs of a node's decisions about replica placement.
#[derive(Clone, Copy, Debug)]
pub struct PlannerInput<'a> {
    /// The controller's state, as far as this node has applied it.
    pub controller: &'a ClusterController,
    /// The members of the first group.
    pub nodes: &'a Configuration,
    /// See [`observed`](Self::observed).
    pub census: &'a ObservedPlacement,
    /// The replicas of a node that has been unreachable for this long are recreated on other nodes.
    pub replace_after: Duration,
    /// The time.
    pub now: Instant,
}

/// The planner's decision for one group: `Ok(Some(_))` is an action to take, `Ok(None)` means that nothing needs to be
/// done, and `Err` is a condition to wait for.
type Need = Result<Option<Action>, Wait>;

#[expect(clippy::unnecessary_wraps, reason = "it abbreviates the most frequent `Need`")]
fn reconcile(step: PlacementStep) -> Need {
    Ok(Some(Action::Steer(step)))
}

impl<'a> PlannerInput<'a> {
    /// Computes the next step, and the conditions to wait for.
    pub fn plan(&self) -> Plan {
        let planner = Planner::new(*self);
        let groups = self.controller.groups().into_iter().skip(1);
        let group_plans = groups.map(|group| planner.plan_group(group));
        // Remove failed nodes first. While one is still a voter, group 1 may need every healthy node for its majority.
        let mut leaving: Vec<PeerId> = self.desired().leaving.iter().copied().collect();
        leaving.sort_by_key(|node| self.is_fit(*node));
        let node_plans = leaving.into_iter().map(|node| planner.drain(node));

        let mut plan = Plan::default();
        for need in group_plans.chain(node_plans) {
            match need {
                Ok(action) => plan.action = plan.action.or(action),
                Err(wait) => plan.waits.push(wait),
            }
        }
        if plan.is_at_rest() && self.controller.placement.next.is_none() {
            plan.action = planner.balance().map(Action::Steer);
        }
        plan
    }

    /// The desired placement.
    pub fn desired(&self) -> &DesiredPlacement {
        self.controller.desired()
    }

    /// Another name for [`desired`](Self::desired).
    #[doc(hidden)]
    pub fn roster(&self) -> &DesiredPlacement {
        self.desired()
    }

    /// The observed placement: the nodes' latest reports.
    pub fn observed(&self) -> &'a ObservedPlacement {
        self.census
    }

    /// The members of `group` according to its leader, if it has one.
    pub fn members(&self, group: GroupId) -> Option<&Configuration> {
        let leader = self.observed().leader(group, self.desired().groups.get(&group), self.now)?;
        Some(&leader.members)
    }

    /// Whether `node` is reachable, and can accept a replica.
    pub fn is_fit(&self, node: PeerId) -> bool {
        self.observed().report(node, self.now).is_some_and(|report| report.is_fit)
    }

    fn answers(&self, node: PeerId) -> bool {
        self.observed().report(node, self.now).is_some()
    }

    fn is_silent_for(&self, node: PeerId, time: Duration) -> bool {
        !self.answers(node) && self.observed().silence(node, self.now) >= time
    }

    /// Whether it is too early to tell if `node` is up, because its first poll has not completed.
    pub(crate) fn awaits_first_report(&self, node: PeerId) -> bool {
        self.observed().is_unheard(node) && !self.is_silent_for(node, REPORT_LIFETIME)
    }

    /// Why `node` cannot take a replica of `group` now.
    fn wait_for(&self, group: GroupId, node: PeerId) -> Wait {
        if self.answers(node) {
            Wait::Unfit(group, node)
        } else if self.awaits_first_report(node) {
            Wait::Report(group, node)
        } else {
            Wait::Silent(group, node)
        }
    }
}

struct Planner<'a> {
    input: PlannerInput<'a>,
    desired: &'a DesiredPlacement,
    allocation: Allocation<'a>,
    /// The nodes that stay in the cluster.
    hosts: BTreeSet<PeerId>,
    /// How many replicas each group is to have.
    replicas: usize,
    /// The nodes that are receiving a copy.
    receivers: BTreeSet<PeerId>,
}

impl<'a> Planner<'a> {
    fn new(input: PlannerInput<'a>) -> Self {
        let desired = input.controller.desired();
        let hosts = input.nodes.voters() - &desired.leaving;

        let mut receivers = BTreeSet::new();
        for (group, replica_set) in desired.groups.iter().filter(|(_, it)| it.founding.is_none()) {
            let Some(members) = input.members(*group) else { continue };
            receivers.extend(replica_set.wanted.difference(members.voters()).map(|it| it.node()));
        }

        let replicas = desired.replicas_among(hosts.len());
        Self {
            input,
            desired,
            allocation: Allocation::new(desired, input.observed()),
            hosts,
            replicas,
            receivers,
        }
    }

    fn plan_group(&self, group: GroupId) -> Need {
        let Some(replica_set) = self.desired.groups.get(&group) else {
            if decode_voters(self.input.controller.placement.servers(group)).is_none() {
                return self.found(group, &ReplicaSet::default());
            }
            let members = self.input.members(group).ok_or(Wait::Leader(group))?;
            return reconcile(PlacementStep::Adopt(group, members.members()));
        };
        if let Some(founding) = &replica_set.founding {
            return self.finish_founding(group, replica_set, founding);
        }

        let members = self.input.members(group).ok_or(Wait::Leader(group))?;
        if let Some(replica) = self.useless_replica(group, replica_set, members) {
            return reconcile(PlacementStep::Drop(group, replica));
        }
        if let Some(replica) = replica_set.wanted.difference(members.voters()).next() {
            return Err(Wait::Copy(group, replica.node()));
        }

        let members = self.input.observed().settled_members(group, replica_set, self.input.now);
        let members = members.ok_or(Wait::Members(group))?;
        let need = self.resize(group, replica_set, members);
        let is_settled = members.members() == replica_set.wanted;
        // Normally wait until the previous membership change is complete. Adding a replica, or dropping a failed one,
        // may go ahead earlier. Dropping a healthy replica may not, because its vote may still be needed to commit the
        // removal of another.
        let can_go_ahead = match &need {
            Ok(Some(Action::Steer(PlacementStep::Drop(_, replica)))) => {
                !self.input.is_fit(replica.node())
            }
            need => matches!(need, Ok(Some(_))),
        };
        if is_settled || can_go_ahead { need } else { Err(Wait::Members(group)) }
    }

    /// Chooses the first replicas of `group`.
    fn found(&self, group: GroupId, former: &ReplicaSet) -> Need {
        if self.input.controller.direction().withdraws() {
            return Ok(None);
        }

        // Wait for every node's first report. Otherwise the nodes that reply first would receive all new groups.
        if let Some(node) = self.hosts.iter().find(|node| self.input.awaits_first_report(**node)) {
            return Err(Wait::Report(group, *node));
        }

        let mut spare = self.hosts.clone();
        spare.retain(|node| self.input.is_fit(*node) && former.next_replica_on(*node).is_some());
        if spare.len() < self.replicas {
            let missing = self.hosts.difference(&spare).copied();
            let node =
                missing.max_by_key(|node| self.input.observed().silence(*node, self.input.now));
            let node = node.expect("there are no more replicas than hosts");
            let is_hopeless = self.input.is_silent_for(node, UNREACHABLE_TIMEOUT)
                && self.input.controller.direction() == Direction::Forward;
            return if is_hopeless {
                Ok(Some(Action::Withdraw(node)))
            } else {
                Err(self.input.wait_for(group, node))
            };
        }

        let mut nodes = BTreeSet::new();
        while nodes.len() < self.replicas {
            nodes.extend(self.allocation.best(&(&spare - &nodes), &nodes));
        }
        let process_of =
            |&node| Some((node, self.input.observed().report(node, self.input.now)?.process));
        let processes = nodes.iter().filter_map(process_of).collect();
        let founder = nodes.iter().cycle().nth(group.0 as usize % nodes.len().max(1));
        let founding = founder.map(|&founder| Founding { founder, processes });
        Ok(founding.map(|founding| Action::Steer(PlacementStep::Found(group, founding))))
    }

    /// Completes the bootstrap of `group` once all its replicas are voters. Restarts the bootstrap if one of the chosen
    /// nodes has restarted, is leaving the cluster, is unreachable, or can no longer accept a replica.
    fn finish_founding(
        &self,
        group: GroupId,
        replica_set: &ReplicaSet,
        founding: &Founding,
    ) -> Need {
        let observed = self.input.observed();
        let now = self.input.now;
        let voters = observed.settled_members(group, replica_set, now).map(Configuration::voters);
        let has_storage = |replica: &&PeerId| {
            let report = observed.replica(group, **replica, now);
            voters.is_some_and(|voters| voters.contains(replica))
                && report.is_some_and(|it| !it.is_lost && it.members.is_member(it.id))
        };
        let missing = replica_set.wanted.iter().find(|replica| !has_storage(replica));
        let Some(missing) = missing.filter(|_| !(mistake!(OpensBeforeAllVote) && voters.is_some()))
        else {
            return reconcile(PlacementStep::Open(group));
        };

        let goes_on = |(node, process): (&PeerId, &u64)| {
            let report = observed.report(*node, now).filter(|_| self.hosts.contains(node));
            report.is_some_and(|report| report.is_fit && report.process == *process)
        };
        if founding.processes.iter().all(goes_on) || mistake!(NeverBootstrapsAgain) {
            return Err(Wait::Copy(group, missing.node()));
        }
        self.found(group, replica_set)
    }

    /// Finds a replica that will never be a useful voter of the group.
    fn useless_replica(
        &self,
        group: GroupId,
        replica_set: &ReplicaSet,
        members: &Configuration,
    ) -> Option<PeerId> {
        let is_useless = |&replica: &PeerId| {
            let node = replica.node();
            // A node that seems to have lost all its data may only have an unmounted volume, and counts again once that
            // is back. So its replica is kept until a replacement can be created.
            let can_replace =
                self.input.is_fit(node) || !self.spare_hosts(replica_set, members).is_empty();
            let cannot_copy = !self.hosts.contains(&node)
                || self.input.is_silent_for(node, UNREACHABLE_TIMEOUT)
                || (self.input.answers(node) && !self.input.is_fit(node));
            (self.is_lost(group, replica) && can_replace && !mistake!(KeepsLostReplicas))
                || members.is_retired(replica)
                || (cannot_copy && !members.is_voter(replica))
        };
        // Also look for a member that the desired placement has never listed. A leader that is still at feature level 1
        // may have added one after the planner took control of the group.
        let is_stray =
            |it: &PeerId| !replica_set.wanted.contains(it) && !replica_set.has_dropped(*it);

        let useless = replica_set.wanted.iter().copied().find(is_useless);
        // Drop the group's only desired replica only if it has lost its data. The group is then led by a replica that
        // was dropped earlier. That leader remains a member until another replica can take over.
        let useless = useless.filter(|it| replica_set.wanted.len() > 1 || self.is_lost(group, *it));
        useless.or_else(|| members.members().into_iter().find(is_stray))
    }

    fn is_lost(&self, group: GroupId, replica: PeerId) -> bool {
        self.input
            .observed()
            .replica(group, replica, self.input.now)
            .is_some_and(|report| report.is_lost)
    }

    /// The nodes that could get a new replica of the group. Such a node is not leaving the cluster, has no current or
    /// desired replica of the group, and has not used up its replica ids.
    fn free_hosts(&self, replica_set: &ReplicaSet, members: &Configuration) -> BTreeSet<PeerId> {
        let taken: BTreeSet<PeerId> =
            members.members().union(&replica_set.wanted).map(|replica| replica.node()).collect();
        let free = self.hosts.difference(&taken).copied();
        free.filter(|node| replica_set.next_replica_on(*node).is_some()).collect()
    }

    fn spare_hosts(&self, replica_set: &ReplicaSet, members: &Configuration) -> BTreeSet<PeerId> {
        let mut spare = self.free_hosts(replica_set, members);
        spare.retain(|node| self.input.is_fit(*node));
        spare
    }

    /// Adds or drops a replica to reach the replication factor. All desired replicas of the group must be voters.
    fn resize(&self, group: GroupId, replica_set: &ReplicaSet, members: &Configuration) -> Need {
        let is_overdue = |node: &PeerId| {
            self.desired.replicas.is_some()
                && self.input.is_silent_for(*node, self.input.replace_after)
        };
        let nodes = replica_set.nodes();
        let leaving = &nodes - &self.hosts;
        let (overdue, staying): (BTreeSet<PeerId>, BTreeSet<PeerId>) =
            nodes.intersection(&self.hosts).partition(|node| is_overdue(node));

        if staying.len() >= self.replicas {
            let silent = staying.iter().copied().find(|node| !self.input.answers(*node));
            let surplus = silent.or_else(|| self.allocation.worst(&staying));
            let surplus = surplus.filter(|_| staying.len() > self.replicas);
            let victim = self.first_replica_to_drop(&(&leaving | &overdue)).or(surplus);
            return victim.map_or(Ok(None), |node| self.drop_from(group, replica_set, node));
        }

        if let Some(node) = self.allocation.best(&self.spare_hosts(replica_set, members), &staying)
        {
            // Replacing a replica on a leaving node that is still up is not urgent. So that waits until no other
            // replica is being copied anywhere, to limit the impact on clients.
            let is_drain = staying.len()
                + leaving.iter().filter(|it| self.input.answers(**it)).count()
                >= self.replicas;
            let must_wait =
                self.receivers.contains(&node) || (is_drain && !self.receivers.is_empty());
            let silent = leaving.union(&overdue).find(|it| !self.input.answers(**it));
            return match silent.and_then(|it| replica_set.replica_on(*it)) {
                _ if must_wait => Err(Wait::Turn(group)),
                Some(old) => reconcile(PlacementStep::Replace { group, old, node }),
                None => reconcile(PlacementStep::Add(group, node)),
            };
        }

        let free = self.free_hosts(replica_set, members);
        let may_return = |node: &&PeerId| {
            !self.input.answers(**node) && !self.input.is_silent_for(**node, UNREACHABLE_TIMEOUT)
        };
        match (free.iter().find(may_return), self.first_replica_to_drop(&leaving)) {
            (None, Some(node)) if !staying.is_empty() => self.drop_from(group, replica_set, node),
            (awaited, _) => {
                let awaited = awaited.or(free.first()).or(overdue.first());
                awaited.map_or(Ok(None), |node| Err(self.input.wait_for(group, *node)))
            }
        }
    }

    /// Chooses the node to drop first. It prefers a failed one, so that the remaining replicas keep a majority.
    fn first_replica_to_drop(&self, nodes: &BTreeSet<PeerId>) -> Option<PeerId> {
        nodes.iter().copied().min_by_key(|node| self.input.is_fit(*node))
    }

    /// Drops the replica on `node`, provided that a majority of the other replicas is reachable and has its data.
    fn drop_from(&self, group: GroupId, replica_set: &ReplicaSet, node: PeerId) -> Need {
        let others = replica_set.wanted.iter().copied().filter(|other| other.node() != node);
        // Count only replicas that have their data. Checking `is_lost` is not enough, because a replica whose directory
        // was wiped learns of its loss only when a leader sends it the membership. So the replica must also list itself
        // as a member.
        let counts = |replica: &PeerId| {
            let report = self.input.observed().replica(group, *replica, self.input.now);
            report.is_some_and(|report| !report.is_lost && report.members.is_member(*replica))
        };
        let (present, absent): (Vec<PeerId>, Vec<PeerId>) = others.partition(counts);
        match (replica_set.replica_on(node), absent.first()) {
            (Some(replica), _) if present.len() > absent.len() => {
                reconcile(PlacementStep::Drop(group, replica))
            }
            (_, absent) => absent.map_or(Ok(None), |it| Err(self.input.wait_for(group, it.node()))),
        }
    }

    /// Removes the leaving `node` from the cluster once no group depends on it.
    fn drain(&self, node: PeerId) -> Need {
        if !self.input.nodes.is_member(node) {
            return reconcile(PlacementStep::Forget(node));
        }

        let can_spare = |group: GroupId| {
            let Some(replica_set) = self.desired.groups.get(&group) else {
                return decode_voters(self.input.controller.placement.servers(group)).is_none();
            };
            let members = self.input.observed().settled_members(group, replica_set, self.input.now);
            let has_let_go =
                members.is_some_and(|it| it.members().iter().all(|it| it.node() != node));
            // A group that has never had a replica on the node does not depend on it, even if the group has no leader.
            !replica_set.has_had(node) || (replica_set.replica_on(node).is_none() && has_let_go)
        };
        let is_drained = self.input.controller.groups().into_iter().skip(1).all(can_spare);
        if is_drained { Ok(Some(Action::Release(node))) } else { Err(Wait::Drain(node)) }
    }

    /// Finds the replica move that improves the balance most, and returns its first step, which adds a replica on the
    /// destination node. Returns `None` if no move improves the balance.
    fn balance(&self) -> Option<PlacementStep> {
        let improvement = |(&group, replica_set): (&GroupId, &ReplicaSet)| {
            let nodes = replica_set.nodes();
            let is_whole =
                nodes.len() == self.replicas && nodes.iter().all(|it| self.input.answers(*it));
            let members =
                self.input.members(group).filter(|_| is_whole && replica_set.founding.is_none())?;
            let spare = self.spare_hosts(replica_set, members);
            let (node, gain) = self.allocation.improvement(&spare, &nodes)?;
            Some((gain, PlacementStep::Add(group, node)))
        };
        let best = self.desired.groups.iter().filter_map(improvement).max_by_key(|(gain, _)| *gain);
        best.map(|(_, step)| step)
    }
}
