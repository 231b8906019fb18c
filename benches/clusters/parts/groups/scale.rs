//! The size of a cluster whose groups are placed.

use crate::plan::Plan;

/// The default of 15 rounds gives 100 MB of values.
const KEYS_A_ROUND: usize = 26_000;
/// The replicas of each group, and the nodes of the small cluster.
pub(super) const REPLICAS: u8 = 3;

pub(super) struct Scale {
    /// The nodes of the large cluster.
    pub(super) nodes: usize,
    pub(super) groups: u16,
    pub(super) keys: usize,
}

impl Scale {
    pub(super) fn of(plan: &Plan) -> Self {
        if plan.is_test {
            Self { nodes: 4, groups: 1, keys: 1000 }
        } else {
            Self { nodes: 6, groups: 6, keys: plan.rounds * KEYS_A_ROUND }
        }
    }
}
