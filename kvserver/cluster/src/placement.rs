//! The placement of the shards, and the moves that lead to the next configuration.
//!
//! Configurations are applied strictly in sequence. So a shard is always at one of two known groups, and a group that
//! receives a step of one configuration knows that all moves of earlier configurations are done. A configuration is
//! *settled* once all its moves are done. Every controller begins and settles configurations by the rules here.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::config::{Config, FIRST, GroupId};
use crate::error::Error;
use crate::mistake::mistake;
use crate::slots::{SlotSet, Slots};

/// The maximum number of shards in one `Move`. Adjacent shards with the same old and new owner are combined into one
/// move. Larger moves would need fewer log entries, but the old group would have to track more changed keys during the
/// copy.
const SHARDS_PER_MOVE_MAX: u16 = 256;

/// Where the shards are: each is either at its owner in `settled`, or at its owner in `next`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The last configuration whose moves are all done.
    pub settled: Config,
    /// The configuration whose moves are under way. When this is `None`, groups that are not in
    /// `settled` may be shut down.
    pub next: Option<Config>,
}

impl Wire for Placement {
    const MAX_BYTES: usize = 3 << 20;
}

/// The transfer of a range of slots from one group to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The number of the configuration that requires this move.
    pub num: u64,
    /// The slots that move.
    pub slots: Slots,
    /// The old owner; `None` if the slots never had an owner.
    pub from: Option<GroupId>,
    /// The new owner.
    pub to: GroupId,
}

impl Placement {
    /// All moves from `settled` to `next`, including those that are done. Every migrator computes
    /// the same list.
    pub fn moves(&self) -> Vec<Move> {
        let Some(next) = &self.next else { return Vec::new() };

        let mut moves: Vec<Move> = Vec::new();
        for shard in 0..next.shards() {
            let from = self.settled.owner(shard);
            let Some(to) = next.owner(shard) else { continue };
            if from == Some(to) {
                continue;
            }

            let slots = next.slots_of(shard);
            let must_begin_move = shard % SHARDS_PER_MOVE_MAX == 0;
            if !must_begin_move
                && let Some(last) = moves.last_mut()
                && last.from == from
                && last.to == to
                && last.slots.end == slots.start
            {
                last.slots.end = slots.end;
            } else {
                moves.push(Move { num: next.num(), slots, from, to });
            }
        }
        moves
    }

    /// For each group, the number of slots that it owns in `settled`, in `next`, or in both. The map is empty while no
    /// migration is in progress.
    pub(crate) fn slots_in_motion(&self) -> BTreeMap<u64, u16> {
        let mut counts = BTreeMap::new();
        let Some(next) = &self.next else { return counts };
        for shard in 0..next.shards() {
            let [from, to] = [&self.settled, next].map(|config| config.owner(shard));
            for group in from.into_iter().chain(to.filter(|_| to != from)) {
                *counts.entry(group.0).or_default() += next.slots_of(shard).len() as u16;
            }
        }
        counts
    }

    /// Begins the moves towards `next`. Fails if another change is in progress, or was made first.
    pub(crate) fn begin(&mut self, next: Config) -> Result<(), Error> {
        if self.next.is_some() || next.num() != self.settled.num() + 1 {
            return Err(Error::Superseded);
        }
        self.next = Some(next);
        Ok(())
    }

    /// Records that all moves of configuration `num` are done. A late report from an old migrator is
    /// ignored.
    pub(crate) fn settle(&mut self, num: u64) {
        if let Some(next) = self.next.take_if(|it| it.num() == num || mistake!(SettlesAnyConfig)) {
            self.settled = next;
        }
    }

    /// The configuration that results if the moves in `kept` are cancelled, so that their shards stay with the old
    /// owners, and all other moves finish.
    pub(crate) fn halted(&self, kept: &[Move]) -> Config {
        let Some(next) = &self.next else { return self.settled.clone() };
        let mut slots = SlotSet::default();
        for slot_move in kept {
            slots.set(&slot_move.slots, true);
        }
        next.partly_undone(&self.settled, |shard| slots.contains(next.slots_of(shard).start))
    }

    /// Selects those of the cancelled moves in `kept` whose destination groups must delete the records that they have
    /// received.
    ///
    /// A move is left out if its destination is a newly added group that ends up without slots. That whole group is
    /// deleted instead, so it need not be reachable. Group 1 is never deleted, so moves to it are always included.
    #[doc(hidden)]
    pub fn to_discard(&self, kept: &[Move]) -> Vec<Move> {
        let halted = self.halted(kept);
        let stays = |group: GroupId| group == FIRST || halted.groups().contains_key(&group);
        kept.iter().filter(|it| stays(it.to)).cloned().collect()
    }

    /// The groups of both configurations, in ascending order.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let groups: BTreeSet<_> =
            self.configs().flat_map(|config| config.groups().keys().copied()).collect();
        groups.into_iter().collect()
    }

    /// The addresses of the servers of `group`; empty if neither configuration has the group.
    pub(crate) fn servers(&self, group: GroupId) -> &[String] {
        self.configs().find_map(|config| config.groups().get(&group)).map_or(&[], Vec::as_slice)
    }

    /// The next configuration, if there is one, and then the settled one.
    pub(crate) fn configs(&self) -> impl Iterator<Item = &Config> {
        self.next.iter().chain([&self.settled])
    }
}
