//! Chooses nodes for replicas. It first spreads each group over zones, and then balances the number of replicas per
//! node.
//!
//! Rebalancing always terminates, because every move of a replica is an improvement. It either reduces the number of
//! replicas that share a zone with another replica of the same group, or it reduces the difference in load between two
//! nodes.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_raft::PeerId;

use super::desired::DesiredPlacement;
use super::observed::ObservedPlacement;

/// The zones and the loads of the nodes.
pub(super) struct Allocation<'a> {
    observed: &'a ObservedPlacement,
    /// How many replicas are wanted on each node.
    loads: BTreeMap<PeerId, usize>,
}

impl<'a> Allocation<'a> {
    pub(super) fn new(desired: &DesiredPlacement, observed: &'a ObservedPlacement) -> Self {
        let mut loads = BTreeMap::new();
        for replica in desired.groups.values().flat_map(|replica_set| &replica_set.wanted) {
            *loads.entry(replica.node()).or_default() += 1;
        }
        Self { observed, loads }
    }

    /// The cost of hosting a replica on `node`, for a group whose replicas are on `nodes`. The cost is a pair that is
    /// compared in order. The first element is the number of the group's other replicas in the zone of `node`. The
    /// second is the number of replicas of other groups on `node`.
    fn cost(&self, node: PeerId, nodes: &BTreeSet<PeerId>) -> (usize, usize) {
        let zone = self.observed.zone(node);
        let is_neighbour = |it: &&PeerId| **it != node && self.observed.zone(**it) == zone;
        let neighbours = if zone.is_some() { nodes.iter().filter(is_neighbour).count() } else { 0 };

        let load = self.loads.get(&node).copied().unwrap_or(0);
        (neighbours, load.saturating_sub(nodes.contains(&node).into()))
    }

    /// The best of the `spare` nodes for an additional replica of a group that is on `nodes`.
    pub(super) fn best(
        &self,
        spare: &BTreeSet<PeerId>,
        nodes: &BTreeSet<PeerId>,
    ) -> Option<PeerId> {
        spare.iter().copied().min_by_key(|node| self.cost(*node, nodes))
    }

    /// The node among a group's `nodes` whose replica has the highest cost, and should be dropped first.
    pub(super) fn worst(&self, nodes: &BTreeSet<PeerId>) -> Option<PeerId> {
        nodes.iter().copied().max_by_key(|node| self.cost(*node, nodes))
    }

    /// Finds the best of the `spare` nodes to which a group whose replicas are on `nodes` could move one replica.
    /// Returns that node, and by how much the move reduces each element of `cost`. Returns `None` if no move is an
    /// improvement.
    pub(super) fn improvement(
        &self,
        spare: &BTreeSet<PeerId>,
        nodes: &BTreeSet<PeerId>,
    ) -> Option<(PeerId, (usize, usize))> {
        let gain = |new: PeerId| {
            let mut with_new = nodes.clone();
            with_new.insert(new);
            let (new_neighbours, _) = self.cost(new, &with_new);
            let (_, new_load) = self.cost(new, nodes);
            let (neighbours, load) = nodes.iter().map(|old| self.cost(*old, &with_new)).max()?;

            let gain = (neighbours.checked_sub(new_neighbours)?, load.saturating_sub(new_load));
            (gain > (0, 0)).then_some((new, gain))
        };
        spare.iter().rev().copied().filter_map(gain).max_by_key(|(_, gain)| *gain)
    }
}
