//! What each node does to make its own replicas, and the groups that it leads, match the desired placement.
//!
//! A node may take these steps only after it has applied everything that group 1 had committed when the node started.
//! Until then it may be replaying an old desired placement, and would recreate replicas that it has already deleted.

use oarlock_raft::{Change, Configuration, PeerId};

use super::desired::{ProcessId, ReplicaSet, decode_voters};
use super::planner::PlannerInput;
use crate::config::GroupId;
use crate::mistake::mistake;

/// A replica that has a directory on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Its id.
    pub id: PeerId,
    /// Whether it is running.
    pub activity: Activity,
}

/// The run state of a replica that has a directory on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activity {
    /// It was not started, because its log is empty. It may have to take part in a bootstrap.
    Dormant,
    /// It runs.
    Running,
    /// It has stopped, because its group has removed it.
    Removed,
}

/// What a node does with its directory of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostDuty {
    /// Starts a replica, and creates its directory if there is none.
    Start {
        /// The replica's id.
        id: PeerId,
        /// The initial voters, used until the log contains a configuration. If empty, the replica waits for a leader.
        initial: Configuration,
        /// Whether the replica may bootstrap the group with those voters.
        may_found: bool,
    },
    /// Stops the replica, and deletes its directory.
    Delete,
}

/// An action for the leader of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaderDuty {
    /// Takes the next step of this membership change.
    Change(Change),
    /// Removes this learner permanently.
    Retire(PeerId),
    /// Passes the leadership to this voter.
    HandOver(PeerId),
}

impl PlannerInput<'_> {
    /// Decides whether the node `me` should start or delete a replica of `group`. `held` is the replica that the node
    /// already has, if any. `process` identifies the current run of the node's process.
    pub fn host_duty(
        &self,
        (me, process): (PeerId, ProcessId),
        group: GroupId,
        held: Option<Held>,
    ) -> Option<HostDuty> {
        let must_start = held.is_none_or(|held| held.activity == Activity::Dormant);
        let Some(replica_set) = self.desired().groups.get(&group) else {
            return self.start_at_level_one(me, group).filter(|_| must_start);
        };

        let wanted = replica_set.replica_on(me);
        if let Some(held) = held.filter(|held| Some(held.id) != wanted) {
            // If a newer replica is wanted here, the old one can be deleted: the planner assigns a new replica to a
            // node only after the group has removed the previous one.
            let is_spent = wanted.is_some()
                || held.activity == Activity::Removed
                || replica_set.has_abandoned(held.id)
                || mistake!(DeletesBeforeRemoval);
            let members = self.observed().settled_members(group, replica_set, self.now);
            let is_let_go = members.is_some_and(|members| !members.is_member(held.id));
            return (is_spent || is_let_go).then_some(HostDuty::Delete);
        }

        let id = wanted.filter(|_| must_start)?;
        let may_found = replica_set.founding.as_ref().is_some_and(|founding| {
            founding.founder == me && founding.processes.get(&me) == Some(&process)
        });
        if replica_set.founding.is_none() && mistake!(AnyReplicaBootstraps) {
            let initial = Configuration::of_voters(replica_set.wanted.iter().copied());
            return Some(HostDuty::Start { id, initial, may_found: true });
        }
        let founder = may_found.then(|| (id, self.address_of(id)));
        let initial = Configuration::of_voters_at(founder.into_iter().collect());
        Some(HostDuty::Start { id, initial, may_found })
    }

    /// Decides how the node `me` starts its replica of a `group` that was created at feature level 1. At that level
    /// every node has a replica. The nodes that were voters when the group was added bootstrap it together, and any
    /// other node waits for a leader.
    fn start_at_level_one(&self, me: PeerId, group: GroupId) -> Option<HostDuty> {
        let placement = &self.controller.placement;
        let voters = decode_voters(placement.servers(group))?;
        let initial = if voters.is_voter(me) { voters } else { Configuration::default() };
        let may_found = !placement.settled.groups().contains_key(&group);
        Some(HostDuty::Start { id: me, initial, may_found })
    }

    fn address_of(&self, replica: PeerId) -> String {
        self.nodes.address(replica.node()).unwrap_or_default().to_owned()
    }

    /// The action that the replica `me` should take as the leader of `group`, whose latest configuration is `members`.
    ///
    /// `can_lead` tells whether a voter is reachable and has nearly the whole log.
    pub fn leader_duty(
        &self,
        me: PeerId,
        group: GroupId,
        members: &Configuration,
        can_lead: impl Fn(PeerId) -> bool,
    ) -> Option<LeaderDuty> {
        let replica_set = self.desired().groups.get(&group)?;
        if replica_set.has_abandoned(me) || members.is_joint() {
            return None;
        }

        if let Some(learner) = members.learners().iter().find(|it| replica_set.has_dropped(**it)) {
            return Some(LeaderDuty::Retire(*learner));
        }
        // If the leader's own replica is to be removed, it first transfers its leadership. Removing itself would leave
        // its clients waiting for an election. A voter that has lost its data cannot be the successor: it receives the
        // log, but cannot be elected.
        let counts = |voter: &PeerId| {
            !self.observed().replica(group, *voter, self.now).is_some_and(|report| report.is_lost)
        };
        let mut successors =
            members.voters().intersection(&replica_set.wanted).copied().filter(counts);
        if replica_set.has_dropped(me)
            && let Some(successor) = successors.find(|voter| can_lead(*voter))
        {
            return Some(LeaderDuty::HandOver(successor));
        }
        self.change_towards(replica_set, me, members).map(LeaderDuty::Change)
    }

    fn change_towards(
        &self,
        replica_set: &ReplicaSet,
        me: PeerId,
        members: &Configuration,
    ) -> Option<Change> {
        let address = |it| members.address(it).map_or_else(|| self.address_of(it), str::to_owned);
        let missing = replica_set.wanted.difference(members.voters()).copied();
        let add =
            missing.filter(|it| !members.is_retired(*it)).map(|it| (it, address(it))).collect();

        let voters = members.voters().iter().copied();
        let must_go = |voter: &PeerId| {
            replica_set.has_dropped(*voter)
                || (mistake!(LaggingRosterRemoves) && !replica_set.wanted.contains(voter))
        };
        let remove = voters.filter(|voter| *voter != me && must_go(voter)).collect();
        Some(Change { add, remove, ..Change::default() }).filter(|it| *it != Change::default())
    }
}
