//! Where the shards are now, and the moves that lead to the next configuration.
//!
//! Configurations are carried out one after the other. So a shard is at one of two groups, and a group that hears of a
//! configuration knows that all moves of earlier ones are done.

use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::config::{Config, GroupId};
use crate::slots::Slots;

/// Neighbouring shards that go the same way move together, up to this many. More would save log entries, and lengthen
/// the list of changed keys that the old group keeps during the copy.
const SHARDS_PER_MOVE_MAX: u16 = 256;

/// Where the shards are: each at its owner in `settled`, or in `next`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The last configuration whose moves are all done.
    pub settled: Config,
    /// The configuration whose moves are under way. If there is none, groups that `settled` does not name may be
    /// switched off.
    pub next: Option<Config>,
}

impl Wire for Placement {
    const MAX_BYTES: usize = 3 << 20;
}

/// Slots that go from one group to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The number of the configuration that asks for it.
    pub num: u64,
    /// The slots.
    pub slots: Slots,
    /// Their old owner; `None` if they never had one.
    pub from: Option<GroupId>,
    /// Their new owner.
    pub to: GroupId,
}

impl Placement {
    /// The moves from `settled` to `next`, done or not. Every migrator computes the same.
    pub fn moves(&self) -> Vec<Move> {
        let Some(next) = &self.next else { return Vec::new() };
        let mut moves: Vec<Move> = Vec::new();
        for shard in 0..next.shards() {
            let (from, slots) = (self.settled.owner(shard), next.slots_of(shard));
            let Some(to) = next.owner(shard).filter(|to| Some(*to) != from) else { continue };
            let goes_along = |last: &&mut Move| {
                (last.from, last.to, last.slots.end) == (from, to, slots.start)
                    && shard % SHARDS_PER_MOVE_MAX != 0
            };
            match moves.last_mut().filter(goes_along) {
                Some(last) => last.slots.end = slots.end,
                None => moves.push(Move { num: next.num(), slots, from, to }),
            }
        }
        moves
    }

    /// The groups of both configurations, in order.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let all = self.next.iter().chain([&self.settled]).flat_map(|config| config.groups().keys());
        all.copied().collect::<std::collections::BTreeSet<_>>().into_iter().collect()
    }

    /// The addresses of the servers of `group`.
    pub(crate) fn servers(&self, group: GroupId) -> &[String] {
        let mut configs = self.next.iter().chain([&self.settled]);
        configs.find_map(|config| config.groups().get(&group)).map_or(&[], Vec::as_slice)
    }
}
