//! The controller of a cluster of nodes, which records the Raft group that owns each slot. It is part of the replicated
//! state of group 1, the group that has a replica on every node.
//!
//! This controller keeps no history of configurations, and accepts one change at a time. Each slot is a shard of its
//! own. From feature level 2 on, the controller also stores the [`DesiredPlacement`], which says which nodes should
//! host each group's replicas.
//!
//! From that level on, a change can also be *withdrawn* (rolled back). Its slot migrations (*moves*) then stop, and an
//! additional configuration returns the slots that have already moved.

use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::config::{Change, Config, FIRST, GroupId};
use crate::error::Error;
use crate::mistake::mistake;
use crate::placement::{Move, Placement};
use crate::replicas::desired::{
    DesiredPlacement, PLACED_BY_CONTROLLER, PlacementStep, REPLICAS_MAX,
};
use crate::slots::{SLOTS, Slots};

/// The maximum number of Raft groups. There is a limit because each replica costs its node a dozen threads and a log.
const GROUPS_MAX: usize = 64;
/// The number of a new cluster's configuration, in which group 1 has joined and owns all slots.
const INITIAL_CONFIG_NUM: u64 = 1;
/// A placeholder for the address of group 1. A group needs an address to join, but nodes never use this one.
const ALL_NODES: &str = "all nodes";

/// A change of the groups that an operator asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GroupChange {
    /// Adds this many groups. They get numbers that no group has had before.
    Add(u16),
    /// Moves the group's slots to the other groups, and then deletes its directories.
    Remove(GroupId),
    /// Moves the slots to the group.
    Move(Slots, GroupId),
    /// From level 2 on: sets the replication factor of each group. `None` means one replica on every node.
    ///
    /// Group 1 always has a replica on every node. So when a number is set, its slots move to a new group.
    Replicas(Option<u8>),
    /// From level 2 on: rolls back the slot migration in progress, and cancels the removal of nodes that are being
    /// drained.
    Cancel,
}

/// The controller's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterController {
    /// Where the slots are.
    pub placement: Placement,
    /// The highest number that any group has had. Numbers are never reused.
    pub last_group: u64,
    /// See [`state`](Self::state). A snapshot stores this field separately from the others, because the snapshot format
    /// of feature level 1 has no place for it.
    #[serde(skip)]
    pub oversight: ControllerState,
}

/// The part of the controller's state that exists from level 2 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerState {
    /// See [`ClusterController::desired`].
    pub roster: DesiredPlacement,
    /// See [`ClusterController::direction`].
    pub course: Direction,
    /// The number of the configuration that was withdrawn last, and the reason.
    pub withdrawn: Option<(u64, String)>,
}

impl Wire for ControllerState {}

/// Whether the pending moves are performed or rolled back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Direction {
    /// The moves are performed.
    #[default]
    Forward,
    /// The moves are being cancelled, and the slots that have already moved will return.
    Withdrawing,
    /// The moves return the slots of a withdrawn change to their former owners.
    Returning,
    /// The rollback was itself cancelled while slots were returning to their former owners. Every slot stays with the
    /// group that has it now.
    Halting,
}

impl Direction {
    /// Whether the migrator is to withdraw the moves.
    pub fn withdraws(self) -> bool {
        matches!(self, Self::Withdrawing | Self::Halting)
    }
}

impl Default for ClusterController {
    fn default() -> Self {
        Self::new()
    }
}

impl ClusterController {
    /// The state of a new cluster, in which the first group owns all slots.
    pub fn new() -> Self {
        let settled = Config::new(SLOTS)
            .and_then(|empty| empty.changed(&Change::join(FIRST, [ALL_NODES])))
            .expect("the first group can join an empty configuration");
        let placement = Placement { settled, next: None };
        Self { placement, last_group: FIRST.0, oversight: ControllerState::default() }
    }

    /// The part of the state that exists from level 2 on.
    pub fn state(&self) -> &ControllerState {
        &self.oversight
    }

    /// The desired placement of the replicas.
    pub fn desired(&self) -> &DesiredPlacement {
        &self.oversight.roster
    }

    /// Whether the pending moves are performed or rolled back.
    pub fn direction(&self) -> Direction {
        self.oversight.course
    }

    /// All groups, in ascending order. Group 1 is always included, even if it owns no slots and is in no configuration.
    pub fn groups(&self) -> Vec<GroupId> {
        let others = self.placement.groups().into_iter().filter(|group| *group != FIRST);
        [FIRST].into_iter().chain(others).collect()
    }

    /// Whether `group` has been removed permanently. Group numbers are never reused, so a stale copy of this state may
    /// miss a removal, but never reports a group as removed that still exists.
    pub fn has_left(&self, group: GroupId) -> bool {
        group.0 <= self.last_group && !self.groups().contains(&group)
    }

    /// Whether `group` may be given slots, because its bootstrap is over.
    pub fn is_open(&self, group: GroupId) -> bool {
        match self.desired().groups.get(&group) {
            Some(replica_set) => replica_set.founding.is_none(),
            None => self.placement.servers(group) != [PLACED_BY_CONTROLLER],
        }
    }

    /// Whether there are slot migrations that may be performed or rolled back now. Performing them must wait until
    /// every new group has finished its bootstrap. Rolling them back need not wait.
    pub fn may_migrate(&self) -> bool {
        let are_all_open = || self.groups().into_iter().all(|group| self.is_open(group));
        self.placement.next.is_some() && (self.direction().withdraws() || are_all_open())
    }

    /// Whether no change has ever been accepted.
    pub(crate) fn is_initial(&self) -> bool {
        self.placement.settled.num() == INITIAL_CONFIG_NUM
            && self.placement.next.is_none()
            && self.oversight == ControllerState::default()
    }

    /// Starts `change`. Fails unless `settled` is the number of the current configuration and no other change is in
    /// progress. Groups that the change adds get `members` as their addresses.
    ///
    /// `other_database` is set if group 1 has keys in a Redis database other than 0, and is that database's number.
    /// Every change except `Cancel` is then refused, because a sharded cluster has only database 0.
    pub(crate) fn begin_change(
        &mut self,
        settled: u64,
        change: GroupChange,
        members: &[String],
        other_database: Option<u8>,
    ) -> Result<(), Error> {
        if let GroupChange::Cancel = change {
            return self.cancel(settled);
        }
        if self.placement.next.is_some() || self.placement.settled.num() != settled {
            return Err(Error::Superseded);
        }
        if let Some(db) = other_database {
            return Err(Error::Invalid(format!(
                "database {db} holds keys, and several groups have only database 0; \
                 move or delete them first"
            )));
        }

        if let Some(next) = self.next_config(&change, members)? {
            self.last_group = next.groups().keys().map(|it| it.0).fold(self.last_group, u64::max);
            self.placement.begin(next)?;
        }
        if let GroupChange::Replicas(count) = change {
            self.oversight.roster.set_replicas(count);
        }
        Ok(())
    }

    /// Computes the configuration that results from an operator's `change`. Returns `None` if the change does not
    /// affect which group owns which slots.
    fn next_config(
        &self,
        change: &GroupChange,
        members: &[String],
    ) -> Result<Option<Config>, Error> {
        let settled = &self.placement.settled;
        let groups = settled.groups();
        let changed = |change| settled.changed(&change).map(Some);
        let invalid = |reason: &str| Err(Error::Invalid(reason.to_owned()));
        let join = |count| {
            let new_groups = (self.last_group + 1..).take(count).map(GroupId);
            Change::Join(new_groups.map(|group| (group, members.to_vec())).collect())
        };

        match *change {
            GroupChange::Add(count) if groups.len() + usize::from(count) > GROUPS_MAX => {
                invalid(&format!("there may be at most {GROUPS_MAX} groups"))
            }
            GroupChange::Add(count) => changed(join(count.into())),
            GroupChange::Remove(FIRST) => {
                invalid(&format!("{FIRST} keeps the list of groups, and stays"))
            }
            GroupChange::Remove(group) if groups.keys().ne([&group]) => {
                changed(Change::Leave(vec![group]))
            }
            GroupChange::Remove(group) if self.desired().replicas.is_none() => {
                Ok(Some(settled.with_successor(group, FIRST, vec![ALL_NODES.to_owned()])))
            }
            GroupChange::Remove(group) => invalid(&format!(
                "{group} has all slots; to give them back to {FIRST}, which is on every node, first \
                 type `oarlock group replicas all`"
            )),
            GroupChange::Move(_, FIRST) if !groups.contains_key(&FIRST) => {
                invalid(&format!("{FIRST} only keeps the list of groups; choose another"))
            }
            GroupChange::Move(ref slots, to) => {
                changed(Change::MoveRange { shards: slots.clone(), to })
            }
            GroupChange::Replicas(Some(count)) if !(1..=REPLICAS_MAX).contains(&count) => {
                invalid(&format!("a group may have 1 to {REPLICAS_MAX} replicas"))
            }
            GroupChange::Replicas(Some(_)) if groups.contains_key(&FIRST) => {
                let successor = GroupId(self.last_group + 1);
                Ok(Some(settled.with_successor(FIRST, successor, members.to_vec())))
            }
            GroupChange::Replicas(_) | GroupChange::Cancel => Ok(None),
        }
    }

    fn cancel(&mut self, settled: u64) -> Result<(), Error> {
        if self.placement.next.is_some() {
            self.withdraw(settled, "`oarlock group cancel` was run".to_owned())?;
        } else if self.desired().leaving.is_empty() {
            return Err(Error::Invalid("no change is under way".to_owned()));
        }
        self.oversight.roster.keep_all_nodes();
        Ok(())
    }

    /// Withdraws the change that follows configuration `settled`, for this `reason`.
    pub(crate) fn withdraw(&mut self, settled: u64, reason: String) -> Result<(), Error> {
        let next = self.placement.next.as_ref().filter(|next| next.num() == settled + 1);
        let num = next.ok_or(Error::Superseded)?.num();

        let state = &mut self.oversight;
        match state.course {
            Direction::Forward => {
                state.course = Direction::Withdrawing;
                state.withdrawn = Some((num, reason));
                // After the rollback, group 1 still owns slots. That group always has a replica on every node, so reset
                // the replication factor of all groups to "every node".
                if self.placement.settled.groups().contains_key(&FIRST) {
                    state.roster.set_replicas(None);
                }
            }
            Direction::Returning => state.course = Direction::Halting,
            Direction::Withdrawing | Direction::Halting => {}
        }
        Ok(())
    }

    /// Applies `step` to the desired placement of the replicas. `version` is the version of the desired placement from
    /// which the step was planned. The step is rejected if that version is no longer current, or if its group is gone.
    pub(crate) fn reconcile(&mut self, version: u64, step: PlacementStep) -> Result<(), Error> {
        let is_of_former_group = step.group().is_some_and(|it| !self.groups().contains(&it));
        if version != self.desired().version || is_of_former_group {
            return Err(Error::Superseded);
        }
        self.oversight.roster.apply(step);
        Ok(())
    }

    /// Records that all moves of configuration `num` are done.
    ///
    /// The call is ignored while the change is being rolled back. A migrator that has not learned of the rollback may
    /// mistake a cancelled move for a finished one, and report success wrongly.
    pub(crate) fn settle(&mut self, num: u64) {
        if !self.direction().withdraws() || mistake!(SettlesWithdrawnChange) {
            self.placement.settle(num);
            self.tidy_up();
        }
    }

    /// Records the outcome of rolling back configuration `num`. The moves in `kept` were cancelled, so their slots stay
    /// with the old owners. All other moves of that configuration have finished.
    pub(crate) fn settle_withdrawn(&mut self, num: u64, kept: &[Move]) {
        let is_next = self.placement.next.as_ref().is_some_and(|next| next.num() == num);
        if !is_next || !self.direction().withdraws() {
            return;
        }

        let halted = self.placement.halted(kept);
        let former = self.placement.settled.with_num(num + 1);
        let must_return =
            self.direction() == Direction::Withdrawing && !halted.has_same_assignment(&former);
        self.placement = Placement { settled: halted, next: must_return.then_some(former) };
        self.oversight.course = Direction::Returning;
        self.tidy_up();
    }

    /// Resets the direction to `Forward` if no moves are pending, and removes the groups that have left from the
    /// desired placement.
    fn tidy_up(&mut self) {
        if self.placement.next.is_none() {
            self.oversight.course = Direction::Forward;
        }
        let groups = self.groups();
        self.oversight.roster.groups.retain(|group, _| groups.contains(group));
    }
}
