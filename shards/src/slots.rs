//! Ranges and sets of slots. Groups know only these; how many shards there are is the controller's affair.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// How many slots there are, and so the most shards.
pub const SLOTS: u16 = oarlock_kvserver::SLOTS;

/// Neighbouring slots.
pub type Slots = Range<u16>;

/// A set of slots, as the ascending slots at which its ranges begin and end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SlotSet(Vec<u16>);

impl SlotSet {
    pub(crate) fn contains(&self, slot: u16) -> bool {
        self.0.partition_point(|&edge| edge <= slot) % 2 == 1
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = Slots> {
        self.0.as_chunks().0.iter().map(|&[start, end]| start..end)
    }

    pub(crate) fn has_all(&self, slots: &Slots) -> bool {
        self.contains(slots.start) && !self.has_edge_within(slots)
    }

    pub(crate) fn has_none(&self, slots: &Slots) -> bool {
        !self.contains(slots.start) && !self.has_edge_within(slots)
    }

    /// Adds the slots, or removes them.
    pub(crate) fn set(&mut self, slots: &Slots, is_member: bool) {
        let before = self.0.partition_point(|&edge| edge < slots.start);
        let through = self.0.partition_point(|&edge| edge <= slots.end);
        let edge = |edges: usize, at| ((edges % 2 == 1) != is_member).then_some(at);
        let edges = [edge(before, slots.start), edge(through, slots.end)];
        self.0.splice(before..through, edges.into_iter().flatten());
    }

    fn has_edge_within(&self, slots: &Slots) -> bool {
        self.0.iter().any(|&edge| slots.start < edge && edge < slots.end)
    }
}
