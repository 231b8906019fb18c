//! The controller of a cluster of nodes. It is part of the first group's replicated state.
//!
//! It keeps only the current placement, and accepts one change at a time. Each slot is a shard of
//! its own.

use oarlock_kvserver::KvMachine;
use serde::{Deserialize, Serialize};

use super::messages::{FIRST, GroupChange};
use crate::config::{Change, Config, GroupId};
use crate::error::Error;
use crate::placement::Placement;
use crate::slots::SLOTS;

/// Each group costs every node a dozen threads and a log.
const GROUPS_MAX: usize = 64;
/// The number of the configuration in which the first group has joined, and nothing else happened.
const INITIAL_CONFIG_NUM: u64 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ControllerState {
    pub(super) placement: Placement,
    /// The highest number that any group has had. Numbers are never reused.
    pub(super) last_group: u64,
}

impl ControllerState {
    /// The state of a new cluster, in which the first group owns all slots.
    pub(super) fn new() -> Self {
        // A group needs an address to join, but nodes never use that of the first group.
        let join = Change::join(FIRST, ["all nodes"]);
        let settled = Config::new(SLOTS)
            .and_then(|empty| empty.changed(&join))
            .expect("the first group can join an empty configuration");
        Self { placement: Placement { settled, next: None }, last_group: FIRST.0 }
    }

    /// Whether no change has ever been accepted.
    pub(super) fn is_initial(&self) -> bool {
        self.placement.settled.num() == INITIAL_CONFIG_NUM && self.placement.next.is_none()
    }

    /// Makes `change` the next configuration, provided that configuration `settled` is the latest.
    /// New groups start with `members`. `store` is the first group's store.
    pub(super) fn begin_change(
        &mut self,
        store: &KvMachine,
        settled: u64,
        change: GroupChange,
        members: &[String],
    ) -> Result<(), Error> {
        if self.placement.next.is_some() || self.placement.settled.num() != settled {
            return Err(Error::Superseded);
        }
        if let Some(db) = store.keyspace().other_database() {
            return Err(Error::Invalid(format!(
                "database {db} holds keys, and several groups have only database 0; \
                 move or delete them first"
            )));
        }

        let change = self.config_change(change, members)?;
        let next = self.placement.settled.changed(&change)?;
        for group in next.groups().keys() {
            self.last_group = self.last_group.max(group.0);
        }
        self.placement.next = Some(next);
        Ok(())
    }

    /// Translates an operator's `change` into a change of the configuration.
    fn config_change(&self, change: GroupChange, members: &[String]) -> Result<Change, Error> {
        match change {
            GroupChange::Add(count) => {
                let count = usize::from(count);
                if self.placement.settled.groups().len() + count > GROUPS_MAX {
                    let reason = format!("there may be at most {GROUPS_MAX} groups");
                    return Err(Error::Invalid(reason));
                }
                let new_groups = (self.last_group + 1..).take(count).map(GroupId);
                Ok(Change::Join(new_groups.map(|group| (group, members.to_vec())).collect()))
            }
            GroupChange::Remove(FIRST) => {
                Err(Error::Invalid(format!("{FIRST} keeps the list of groups, and stays")))
            }
            GroupChange::Remove(group) => Ok(Change::Leave(vec![group])),
            GroupChange::Move(slots, to) => Ok(Change::MoveRange { shards: slots, to }),
        }
    }

    /// Marks configuration `num` as settled. A late report from an old migrator is ignored.
    pub(super) fn settle(&mut self, num: u64) {
        if let Some(next) = self.placement.next.take_if(|next| next.num() == num) {
            self.placement.settled = next;
        }
    }
}
