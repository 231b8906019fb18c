//! The values of the setting `maxmemory-policy`.

/// The names of the policies. The setting stores an index into this list.
pub(crate) const NAMES: [&str; 8] = [
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

/// A policy that evicts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// Whether only keys with an expiry may be evicted.
    pub(crate) is_volatile: bool,
    pub(crate) order: Order,
}

/// Which keys are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    LeastRecent,
    LeastFrequent,
    Random,
    EarliestDeadline,
}

impl Policy {
    /// The policy at this `position` of [`NAMES`].
    pub(crate) fn at(position: u64) -> Option<Self> {
        let order = match position {
            1 | 4 => Order::LeastRecent,
            2 | 5 => Order::LeastFrequent,
            3 | 6 => Order::Random,
            7 => Order::EarliestDeadline,
            _ => return None,
        };
        Some(Self { is_volatile: position >= 4, order })
    }
}
