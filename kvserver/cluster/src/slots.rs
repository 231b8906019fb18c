//! Ranges and sets of hash slots. The Raft groups track ownership by slot. A *shard*, which is a fixed range of slots,
//! exists only in the controller's configurations.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The number of slots, which is also the highest possible number of shards.
pub const SLOTS: u16 = oarlock_kvserver::SLOTS;

/// A range of slots.
pub type Slots = Range<u16>;

/// A set of slots, stored as the ascending *boundaries* of its ranges: `[2, 5, 9, 10]` stands for
/// `2..5` and `9..10`. A slot is in the set if an odd number of boundaries lie at or below it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotSet(Vec<u16>);

impl SlotSet {
    pub(crate) fn contains(&self, slot: u16) -> bool {
        self.0.partition_point(|&boundary| boundary <= slot) % 2 == 1
    }

    /// The ranges of the set, in ascending order.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = Slots> {
        let (pairs, _) = self.0.as_chunks();
        pairs.iter().map(|&[start, end]| start..end)
    }

    pub(crate) fn contains_all(&self, slots: &Slots) -> bool {
        self.contains(slots.start) && !self.has_boundary_within(slots)
    }

    pub(crate) fn contains_none(&self, slots: &Slots) -> bool {
        !self.contains(slots.start) && !self.has_boundary_within(slots)
    }

    /// Adds `slots` to the set if `is_member` is true, and removes them otherwise.
    pub(crate) fn set(&mut self, slots: &Slots, is_member: bool) {
        // All boundaries from `slots.start` to `slots.end` are dropped.
        let first = self.0.partition_point(|&boundary| boundary < slots.start);
        let end = self.0.partition_point(|&boundary| boundary <= slots.end);

        // Each end of the range becomes a boundary if the slot just outside that end differs from the range in whether
        // it is in the set.
        let is_member_below = first % 2 == 1;
        let is_member_above = end % 2 == 1;
        let lower = (is_member_below != is_member).then_some(slots.start);
        let upper = (is_member_above != is_member).then_some(slots.end);
        self.0.splice(first..end, lower.into_iter().chain(upper));
    }

    fn has_boundary_within(&self, slots: &Slots) -> bool {
        self.0.iter().any(|&boundary| slots.start < boundary && boundary < slots.end)
    }
}
