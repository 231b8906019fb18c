//! Configurations: which group owns which shard, and how a join or leave rebalances the shards
//! with the fewest moves.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::{fmt, iter};

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::slots::{SLOTS, Slots};

// These limits ensure that two configurations fit into one value of the store, where the
// `StoredController` keeps them.
const GROUPS_MAX: usize = 256;
const SERVERS_MAX: usize = 16;
const ADDRESS_BYTES_MAX: usize = 300;

/// The number that identifies a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub u64);

/// Group 1, the Raft group that every cluster of nodes starts with. It cannot be removed, because it holds the
/// controller, which records the owner of each slot.
pub const FIRST: GroupId = GroupId(1);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {}", self.0)
    }
}

/// A change that turns one configuration into the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Change {
    /// Adds groups, each with the addresses of its servers, and rebalances the shards.
    Join(BTreeMap<GroupId, Vec<String>>),
    /// Removes groups, and rebalances the shards.
    Leave(Vec<GroupId>),
    /// Assigns one shard to a group. The next join or leave rebalances the shards again.
    Move {
        /// The shard, counted from 0.
        shard: u16,
        /// The new owner.
        to: GroupId,
    },
    /// Assigns a range of shards to a group, as [`Move`](Self::Move) does with one.
    MoveRange {
        /// The shards.
        shards: std::ops::Range<u16>,
        /// The new owner.
        to: GroupId,
    },
}

impl Change {
    /// A [`Join`](Self::Join) of a single group.
    pub fn join(group: GroupId, servers: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let servers = servers.into_iter().map(Into::into).collect();
        Self::Join(BTreeMap::from([(group, servers)]))
    }
}

/// A set of groups, and the owner of each shard. Every shard has an owner, unless there are no
/// groups at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    num: u64,
    shards: u16,
    /// The owners, run-length encoded so that a configuration of 16,384 shards stays small. The
    /// key is the first shard of a run of shards with the same owner.
    runs: BTreeMap<u16, GroupId>,
    groups: BTreeMap<GroupId, Vec<String>>,
}

impl Config {
    /// Configuration 0, which has no groups. `shards` must be between 1 and [`SLOTS`].
    pub fn new(shards: u16) -> Result<Self, Error> {
        if !(1..=SLOTS).contains(&shards) {
            return Err(Error::Invalid(format!("{shards} shards: there may be 1 to {SLOTS}")));
        }
        Ok(Self { num: 0, shards, runs: BTreeMap::new(), groups: BTreeMap::new() })
    }

    /// The configuration's number. Each change raises it by one.
    pub fn num(&self) -> u64 {
        self.num
    }

    /// The number of shards.
    pub fn shards(&self) -> u16 {
        self.shards
    }

    /// The groups, and the addresses of their servers.
    pub fn groups(&self) -> &BTreeMap<GroupId, Vec<String>> {
        &self.groups
    }

    /// The owner of `shard`; `None` if there are no groups, or if there is no such shard.
    pub fn owner(&self, shard: u16) -> Option<GroupId> {
        let (_, owner) = self.runs.range(..=shard).next_back()?;
        (shard < self.shards).then_some(*owner)
    }

    /// The shards whose [`owner`](Self::owner) may differ from that of the shard before.
    pub(crate) fn boundaries(&self) -> impl Iterator<Item = u16> {
        self.runs.keys().copied().chain([self.shards])
    }

    /// The shard that contains `slot`. [`oarlock_kvserver::key_slot`] gives the slot of a key.
    pub fn shard_of(&self, slot: u16) -> u16 {
        (u32::from(slot) * u32::from(self.shards) / u32::from(SLOTS)) as u16
    }

    /// The slots of `shard`; an empty range if there is no such shard.
    pub fn slots_of(&self, shard: u16) -> Slots {
        let shards = u32::from(self.shards);
        let first_slot =
            |shard: u32| (shard.min(shards) * u32::from(SLOTS)).div_ceil(shards) as u16;

        let shard = u32::from(shard);
        first_slot(shard)..first_slot(shard + 1)
    }

    /// The configuration that results from applying `change` to this one. The result is
    /// deterministic, so every replica of the controller computes the same.
    pub fn changed(&self, change: &Change) -> Result<Self, Error> {
        self.validate(change).map_err(Error::Invalid)?;

        let mut groups = self.groups.clone();
        let mut owners: Vec<_> = (0..self.shards).map(|shard| self.owner(shard)).collect();
        match change {
            Change::Join(joining) => {
                groups.extend(joining.clone());
                balance(&mut owners, groups.keys().copied().collect());
            }
            Change::Leave(leaving) => {
                groups.retain(|group, _| !leaving.contains(group));
                balance(&mut owners, groups.keys().copied().collect());
            }
            Change::Move { shard, to } => owners[usize::from(*shard)] = Some(*to),
            Change::MoveRange { shards, to } => {
                for shard in shards.clone() {
                    owners[usize::from(shard)] = Some(*to);
                }
            }
        }

        Ok(Self { num: self.num + 1, shards: self.shards, runs: runs_of(owners), groups })
    }

    /// The next configuration, in which the new group `successor`, with the addresses `servers`, replaces `old` and
    /// takes over its shards.
    pub(crate) fn with_successor(
        &self,
        old: GroupId,
        successor: GroupId,
        servers: Vec<String>,
    ) -> Self {
        let mut next = self.with_num(self.num + 1);
        next.groups.remove(&old);
        next.groups.insert(successor, servers);
        next.runs.values_mut().filter(|owner| **owner == old).for_each(|owner| *owner = successor);
        next
    }

    /// A copy with the number `num`.
    pub(crate) fn with_num(&self, num: u64) -> Self {
        Self { num, ..self.clone() }
    }

    /// Returns a copy of this configuration in which each shard that `stays` selects has its owner from `former` again.
    /// The copy contains all groups of `former`, and those groups of `self` that still own a shard.
    pub(crate) fn partly_undone(&self, former: &Self, stays: impl Fn(u16) -> bool) -> Self {
        let owner = |shard| if stays(shard) { former.owner(shard) } else { self.owner(shard) };
        let runs = runs_of((0..self.shards).map(owner).collect());

        let mut groups = self.groups.clone();
        groups.retain(|group, _| runs.values().any(|owner| owner == group));
        groups.extend(former.groups.clone());
        Self { runs, groups, ..*self }
    }

    /// Whether both configurations have the same groups and owners. Addresses are not compared.
    pub(crate) fn has_same_assignment(&self, other: &Self) -> bool {
        self.runs == other.runs && self.groups.keys().eq(other.groups.keys())
    }

    /// A copy in which every group that is also in `other` has the addresses from `other`.
    pub(crate) fn with_servers_of(&self, other: &Self) -> Self {
        let mut config = self.clone();
        for (group, servers) in &mut config.groups {
            if let Some(other_servers) = other.groups.get(group) {
                servers.clone_from(other_servers);
            }
        }
        config
    }

    /// Returns the reason if `change` cannot be applied to this configuration.
    fn validate(&self, change: &Change) -> Result<(), String> {
        match change {
            Change::Join(joining) => self.validate_join(joining),
            Change::Leave(leaving) => {
                leaving.iter().try_for_each(|group| self.validate_member(*group))
            }
            Change::Move { shard, to } => self.validate_move(*shard, *to),
            Change::MoveRange { shards, to } => {
                let last_shard = shards.end.saturating_sub(1);
                self.validate_move(last_shard, *to)
            }
        }
    }

    fn validate_join(&self, joining: &BTreeMap<GroupId, Vec<String>>) -> Result<(), String> {
        if self.groups.len() + joining.len() > GROUPS_MAX {
            return Err(format!("there may be at most {GROUPS_MAX} groups"));
        }
        for (group, servers) in joining {
            if self.groups.contains_key(group) {
                return Err(format!("{group} is in configuration {} already", self.num));
            }
            validate_servers(*group, servers)?;
        }
        Ok(())
    }

    fn validate_move(&self, shard: u16, to: GroupId) -> Result<(), String> {
        if shard >= self.shards {
            return Err(format!("there is no shard {shard}; the last is {}", self.shards - 1));
        }
        self.validate_member(to)
    }

    fn validate_member(&self, group: GroupId) -> Result<(), String> {
        if !self.groups.contains_key(&group) {
            return Err(format!("{group} is not in configuration {}", self.num));
        }
        Ok(())
    }
}

fn validate_servers(group: GroupId, servers: &[String]) -> Result<(), String> {
    let has_valid_length = |address: &String| (1..=ADDRESS_BYTES_MAX).contains(&address.len());
    if (1..=SERVERS_MAX).contains(&servers.len()) && servers.iter().all(has_valid_length) {
        return Ok(());
    }
    Err(format!("{group} needs 1 to {SERVERS_MAX} addresses of 1 to {ADDRESS_BYTES_MAX} bytes"))
}

/// Replaces the addresses of `group` in each of `configs` that contains the group.
///
/// This is not a [`Change`], because a change takes effect only after all earlier shard migrations have finished. A
/// migration that involves `group` cannot finish while the group's addresses are wrong.
pub(crate) fn set_servers<'a>(
    configs: impl Iterator<Item = &'a mut Config>,
    group: GroupId,
    servers: &[String],
) -> Result<(), Error> {
    validate_servers(group, servers).map_err(Error::Invalid)?;

    let mut is_found = false;
    for addresses in configs.filter_map(|config| config.groups.get_mut(&group)) {
        *addresses = servers.to_vec();
        is_found = true;
    }

    if !is_found {
        return Err(Error::Invalid(format!("{group} has not joined, or has left")));
    }
    Ok(())
}

/// Run-length encodes `owners`, which has one element for each shard.
fn runs_of(owners: Vec<Option<GroupId>>) -> BTreeMap<u16, GroupId> {
    let mut runs: Vec<_> = (0..).zip(owners.into_iter().flatten()).collect();
    runs.dedup_by_key(|(_, owner)| *owner);
    runs.into_iter().collect()
}

/// Reassigns shards so that the shard counts of any two of `groups` differ by at most one.
///
/// The groups that own the most shards get the larger quotas, and each group keeps as many of its
/// shards as its quota allows. So no balanced assignment needs fewer moves.
fn balance(owners: &mut [Option<GroupId>], groups: Vec<GroupId>) {
    let mut room = quotas(owners, groups);

    // Free the shards of groups that have left, and those above their owner's quota.
    for owner in owners.iter_mut() {
        match owner.and_then(|owner| room.get_mut(&owner)) {
            Some(room) if *room > 0 => *room -= 1,
            _ => *owner = None,
        }
    }

    // Assign the free shards to the groups that are below their quota.
    let mut new_owners = room.into_iter().flat_map(|(group, room)| iter::repeat_n(group, room));
    for owner in owners.iter_mut().filter(|owner| owner.is_none()) {
        *owner = new_owners.next();
    }
}

/// The number of shards that each of `groups` is to own. If the shards do not divide evenly, the
/// groups that own the most now get one more.
fn quotas(owners: &[Option<GroupId>], mut groups: Vec<GroupId>) -> BTreeMap<GroupId, usize> {
    let mut counts = BTreeMap::new();
    for owner in owners.iter().flatten() {
        *counts.entry(*owner).or_insert(0_usize) += 1;
    }
    groups.sort_by_key(|group| (Reverse(counts.get(group)), *group));

    let mut quotas = BTreeMap::new();
    for (rank, group) in groups.iter().enumerate() {
        let gets_one_more = rank < owners.len() % groups.len();
        quotas.insert(*group, owners.len() / groups.len() + usize::from(gets_one_more));
    }
    quotas
}
