//! The planner compares the desired with the observed placement, and chooses one step. For each group it
//! tries these, in this order:
//!
//! 1. Bootstrap a new group, or take over one of level 1.
//! 2. Drop a replica that is of no use: it has lost its data, or its copy cannot end.
//! 3. Add a replica, if too few are on nodes that stay. If it stands in for one on a silent node, drop
//!    that in the same step: as a further voter beside a dead one, it would be needed for every majority.
//! 4. Drop a replica, if there are enough without it.
//!
//! When no group needs any of that, it adds a replica where that spreads them better. Rule 4 then drops
//! the worst one.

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

/// A copy or a bootstrap is given up if its node has been silent for this long.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// All that a node's decisions about replicas depend on.
#[derive(Clone, Copy, Debug)]
pub struct PlannerInput<'a> {
    /// The controller's state, as far as this node has applied it.
    pub controller: &'a ClusterController,
    /// The members of the first group.
    pub nodes: &'a Configuration,
    /// See [`observed`](Self::observed).
    pub census: &'a ObservedPlacement,
    /// The replicas of a node that has been silent for this long are made anew on others.
    pub replace_after: Duration,
    /// The time.
    pub now: Instant,
}

/// What one group needs: an action, nothing, or something that must be waited for.
type Need = Result<Option<Action>, Wait>;

#[expect(clippy::unnecessary_wraps, reason = "it abbreviates the most frequent `Need`")]
fn reconcile(step: PlacementStep) -> Need {
    Ok(Some(Action::Steer(step)))
}

impl<'a> PlannerInput<'a> {
    /// The next step, and what is waited for. Only for a cluster at level 2.
    pub fn plan(&self) -> Plan {
        let planner = Planner::new(*self);
        let groups = self.controller.groups().into_iter().skip(1);
        let of_groups = groups.map(|group| planner.tend(group));
        // The first group may be unable to do without a sound node until a broken one has left.
        let mut leaving: Vec<PeerId> = self.desired().leaving.iter().copied().collect();
        leaving.sort_by_key(|node| self.is_fit(*node));
        let of_nodes = leaving.into_iter().map(|node| planner.drain(node));

        let mut plan = Plan::default();
        for need in of_groups.chain(of_nodes) {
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

    /// The replicas that are wanted.
    pub fn desired(&self) -> &DesiredPlacement {
        self.controller.desired()
    }

    /// Another name for [`desired`](Self::desired).
    #[doc(hidden)]
    pub fn roster(&self) -> &DesiredPlacement {
        self.desired()
    }

    /// What the nodes have said.
    pub fn observed(&self) -> &'a ObservedPlacement {
        self.census
    }

    /// The members of `group` according to its leader, if it has one.
    pub fn members(&self, group: GroupId) -> Option<&Configuration> {
        let leader = self.observed().leader(group, self.desired().groups.get(&group), self.now)?;
        Some(&leader.members)
    }

    /// Whether `node` answers, and can take a replica.
    pub fn is_fit(&self, node: PeerId) -> bool {
        self.observed().report(node, self.now).is_some_and(|report| report.is_fit)
    }

    fn answers(&self, node: PeerId) -> bool {
        self.observed().report(node, self.now).is_some()
    }

    fn is_silent_for(&self, node: PeerId, time: Duration) -> bool {
        !self.answers(node) && self.observed().silence(node, self.now) >= time
    }

    /// Whether it is too early to tell if `node` is up, because the first question to it has not ended.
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

    fn tend(&self, group: GroupId) -> Need {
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
        // A replica that answers may still be needed to commit the removal of another.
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

        // The nodes that answer first would otherwise get all new groups.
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
            let is_hopeless = self.input.is_silent_for(node, PATIENCE)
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

    /// Ends the bootstrap once all replicas vote, or begins it again if a node has failed it.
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

    /// A replica that the group will never be able to count on.
    fn useless_replica(
        &self,
        group: GroupId,
        replica_set: &ReplicaSet,
        members: &Configuration,
    ) -> Option<PeerId> {
        let is_useless = |&replica: &PeerId| {
            let node = replica.node();
            // The directory of a node that has lost all may be merely unmounted. It counts again when it
            // is back, so its replica is kept until another can be made.
            let can_replace =
                self.input.is_fit(node) || !self.spare_hosts(replica_set, members).is_empty();
            let cannot_copy = !self.hosts.contains(&node)
                || self.input.is_silent_for(node, PATIENCE)
                || (self.input.answers(node) && !self.input.is_fit(node));
            (self.is_lost(group, replica) && can_replace && !mistake!(KeepsLostReplicas))
                || members.is_retired(replica)
                || (cannot_copy && !members.is_voter(replica))
        };
        // A leader at level 1 may have added a member after the group was taken over.
        let is_stray =
            |it: &PeerId| !replica_set.wanted.contains(it) && !replica_set.has_dropped(*it);

        let useless = replica_set.wanted.iter().copied().find(is_useless);
        // If the last one is lost, a dropped replica leads. That one stays until another can lead.
        let useless = useless.filter(|it| replica_set.wanted.len() > 1 || self.is_lost(group, *it));
        useless.or_else(|| members.members().into_iter().find(is_stray))
    }

    fn is_lost(&self, group: GroupId, replica: PeerId) -> bool {
        self.input
            .observed()
            .replica(group, replica, self.input.now)
            .is_some_and(|report| report.is_lost)
    }

    /// The nodes that stay, and that have nothing of a group.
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

    /// Adds or drops a replica of a group all of whose wanted replicas vote.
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
            let victim = self.first_to_go(&(&leaving | &overdue)).or(surplus);
            return victim.map_or(Ok(None), |node| self.drop_from(group, replica_set, node));
        }

        if let Some(node) = self.allocation.best(&self.spare_hosts(replica_set, members), &staying)
        {
            // A drain is not urgent, so it leaves the clients as much as it can.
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
            !self.input.answers(**node) && !self.input.is_silent_for(**node, PATIENCE)
        };
        match (free.iter().find(may_return), self.first_to_go(&leaving)) {
            (None, Some(node)) if !staying.is_empty() => self.drop_from(group, replica_set, node),
            (awaited, _) => {
                let awaited = awaited.or(free.first()).or(overdue.first());
                awaited.map_or(Ok(None), |node| Err(self.input.wait_for(group, *node)))
            }
        }
    }

    /// A broken node goes first, so that the others keep a majority.
    fn first_to_go(&self, nodes: &BTreeSet<PeerId>) -> Option<PeerId> {
        nodes.iter().copied().min_by_key(|node| self.input.is_fit(*node))
    }

    /// Drops the replica on `node`, provided that most of the others answer and count.
    fn drop_from(&self, group: GroupId, replica_set: &ReplicaSet, node: PeerId) -> Need {
        let others = replica_set.wanted.iter().copied().filter(|other| other.node() != node);
        // An emptied replica knows that it is lost only once a leader has sent it the members.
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

    /// Lets the leaving `node` go once no group counts on it.
    fn drain(&self, node: PeerId) -> Need {
        if !self.input.nodes.is_member(node) {
            return reconcile(PlacementStep::Forget(node));
        }

        let does_without = |group: GroupId| {
            let Some(replica_set) = self.desired.groups.get(&group) else {
                return decode_voters(self.input.controller.placement.servers(group)).is_none();
            };
            let members = self.input.observed().settled_members(group, replica_set, self.input.now);
            let has_let_go =
                members.is_some_and(|it| it.members().iter().all(|it| it.node() != node));
            // A group that the node has never been part of does without it even without a leader.
            !replica_set.has_had(node) || (replica_set.replica_on(node).is_none() && has_let_go)
        };
        let is_drained = self.input.controller.groups().into_iter().skip(1).all(does_without);
        if is_drained { Ok(Some(Action::Release(node))) } else { Err(Wait::Drain(node)) }
    }

    /// The replica whose addition begins the most useful move, if any move is of use.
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
