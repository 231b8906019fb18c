//! Configurations: which group owns which shard, and how joins and leaves change that with the fewest moves.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::slots::{SLOTS, Slots};

// With these limits two configurations fit into one value of the store.
const GROUPS_MAX: usize = 256;
const SERVERS_MAX: usize = 16;
const ADDRESS_BYTES_MAX: usize = 300;

/// The number of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub u64);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {}", self.0)
    }
}

/// What makes the next configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Change {
    /// Adds groups, each with the addresses of its servers, and balances the shards.
    Join(BTreeMap<GroupId, Vec<String>>),
    /// Removes groups, and balances the shards.
    Leave(Vec<GroupId>),
    /// Gives one shard to a group. The next join or leave balances again.
    Move {
        /// The shard, from 0.
        shard: u16,
        /// Its new owner.
        to: GroupId,
    },
    /// The same for neighbouring shards.
    MoveRange {
        /// The shards.
        shards: std::ops::Range<u16>,
        /// Their new owner.
        to: GroupId,
    },
}

impl Change {
    /// The join of one group.
    pub fn join(group: GroupId, servers: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::Join([(group, servers.into_iter().map(Into::into).collect())].into())
    }
}

/// The groups, and which of them owns which shard. If there is a group, every shard has an owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    num: u64,
    shards: u16,
    /// The first shard of each run of shards with one owner. So a configuration of 16,384 shards stays small.
    runs: BTreeMap<u16, GroupId>,
    groups: BTreeMap<GroupId, Vec<String>>,
}

impl Config {
    /// Configuration 0, without groups, of 1 to [`SLOTS`] shards.
    pub fn new(shards: u16) -> Result<Self, Error> {
        if !(1..=SLOTS).contains(&shards) {
            return Err(Error::Invalid(format!("{shards} shards: there may be 1 to {SLOTS}")));
        }
        Ok(Self { num: 0, shards, runs: BTreeMap::new(), groups: BTreeMap::new() })
    }

    /// Its number: how many changes led to it.
    pub fn num(&self) -> u64 {
        self.num
    }

    /// How many shards there are.
    pub fn shards(&self) -> u16 {
        self.shards
    }

    /// The groups, and the addresses of their servers.
    pub fn groups(&self) -> &BTreeMap<GroupId, Vec<String>> {
        &self.groups
    }

    /// The owner of `shard`; `None` without groups, or without such a shard.
    pub fn owner(&self, shard: u16) -> Option<GroupId> {
        let (_, owner) = self.runs.range(..=shard).next_back()?;
        (shard < self.shards).then_some(*owner)
    }

    /// The shard that holds `slot`. [`oarlock_kvserver::key_slot`] gives the slot of a key.
    pub fn shard_of(&self, slot: u16) -> u16 {
        (u32::from(slot) * u32::from(self.shards) / u32::from(SLOTS)) as u16
    }

    /// The slots of `shard`; none if there is no such shard.
    pub fn slots_of(&self, shard: u16) -> Slots {
        let shards = u32::from(self.shards);
        let first = |shard: u32| (shard.min(shards) * u32::from(SLOTS)).div_ceil(shards) as u16;
        first(shard.into())..first(u32::from(shard) + 1)
    }

    /// The configuration that follows this one by `change`. It depends on nothing else.
    pub fn changed(&self, change: &Change) -> Result<Self, Error> {
        self.check(change).map_err(Error::Invalid)?;
        let mut groups = self.groups.clone();
        let mut owners: Vec<_> = (0..self.shards).map(|shard| self.owner(shard)).collect();
        match change {
            Change::Join(joining) => groups.extend(joining.clone()),
            Change::Leave(leaving) => groups.retain(|group, _| !leaving.contains(group)),
            Change::Move { shard, to } => owners[usize::from(*shard)] = Some(*to),
            Change::MoveRange { shards, to } => {
                shards.clone().for_each(|shard| owners[usize::from(shard)] = Some(*to));
            }
        }
        if matches!(change, Change::Join(_) | Change::Leave(_)) {
            balance(&mut owners, groups.keys().copied().collect());
        }
        let mut runs: Vec<_> = (0..).zip(owners.into_iter().flatten()).collect();
        runs.dedup_by_key(|(_, owner)| *owner);
        let runs = runs.into_iter().collect();
        Ok(Self { num: self.num + 1, shards: self.shards, runs, groups })
    }

    /// Whether both have the same groups and owners, whatever their addresses.
    pub(crate) fn assigns_like(&self, other: &Self) -> bool {
        self.runs == other.runs && self.groups.keys().eq(other.groups.keys())
    }

    /// The same, but groups that `other` names have their addresses from there.
    pub(crate) fn with_servers_of(&self, other: &Self) -> Self {
        let groups =
            self.groups.iter().map(|(id, own)| (*id, other.groups.get(id).unwrap_or(own).clone()));
        Self { groups: groups.collect(), ..self.clone() }
    }

    fn check(&self, change: &Change) -> Result<(), String> {
        let is_member = |group: &GroupId| match self.groups.get(group) {
            Some(_) => Ok(()),
            None => Err(format!("{group} is not in configuration {}", self.num)),
        };
        match change {
            Change::Join(joining) if self.groups.len() + joining.len() > GROUPS_MAX => {
                Err(format!("there may be at most {GROUPS_MAX} groups"))
            }
            Change::Join(joining) => joining.iter().try_for_each(|(group, servers)| {
                if self.groups.contains_key(group) {
                    return Err(format!("{group} is in configuration {} already", self.num));
                }
                check_servers(*group, servers)
            }),
            Change::Leave(leaving) => leaving.iter().try_for_each(is_member),
            Change::Move { shard, .. } if *shard >= self.shards => {
                Err(format!("there is no shard {shard}; the last is {}", self.shards - 1))
            }
            Change::MoveRange { shards, to } => {
                self.check(&Change::Move { shard: shards.end.saturating_sub(1), to: *to })
            }
            Change::Move { to, .. } => is_member(to),
        }
    }
}

fn check_servers(group: GroupId, servers: &[String]) -> Result<(), String> {
    let fits = |address: &String| (1..=ADDRESS_BYTES_MAX).contains(&address.len());
    if (1..=SERVERS_MAX).contains(&servers.len()) && servers.iter().all(fits) {
        return Ok(());
    }
    Err(format!("{group} needs 1 to {SERVERS_MAX} addresses of 1 to {ADDRESS_BYTES_MAX} bytes"))
}

/// Replaces the addresses of `group` in all of `configs` that name it. A [`Change`] would not do: it waits behind the
/// moves that need the right addresses.
pub(crate) fn set_servers<'a>(
    configs: impl Iterator<Item = &'a mut Config>,
    group: GroupId,
    servers: &[String],
) -> Result<(), Error> {
    check_servers(group, servers).map_err(Error::Invalid)?;
    let mut outcome = Err(Error::Invalid(format!("{group} has not joined, or has left")));
    for known in configs.filter_map(|config| config.groups.get_mut(&group)) {
        *known = servers.to_vec();
        outcome = Ok(());
    }
    outcome
}

/// Gives all of `groups` the same number of shards, or one more. The groups that have most get the larger shares, and
/// each keeps as many of its shards as its share allows; so no balanced assignment needs fewer moves.
fn balance(owners: &mut [Option<GroupId>], mut groups: Vec<GroupId>) {
    let mut counts = BTreeMap::new();
    for owner in owners.iter().flatten() {
        *counts.entry(*owner).or_insert(0_usize) += 1;
    }
    groups.sort_by_key(|group| (Reverse(counts.get(group)), *group));
    let share =
        |rank| owners.len() / groups.len() + usize::from(rank < owners.len() % groups.len());
    let mut room: BTreeMap<GroupId, usize> =
        groups.iter().enumerate().map(|(rank, group)| (*group, share(rank))).collect();
    for owner in owners.iter_mut() {
        match owner.and_then(|owner| room.get_mut(&owner)) {
            Some(room) if *room > 0 => *room -= 1,
            _ => *owner = None,
        }
    }
    let mut takers = room.into_iter().flat_map(|(group, room)| std::iter::repeat_n(group, room));
    for owner in owners.iter_mut().filter(|owner| owner.is_none()) {
        *owner = takers.next();
    }
}
