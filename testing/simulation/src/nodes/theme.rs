//! [`Theme`]: which clients and faults a run of whole nodes has.

/// The promises that a run aims at. Seeds take the themes in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    Jobs,
    Users,
    Messages,
    Expiry,
    Groups,
    /// Backups, and machines that come and go.
    Operators,
    /// All clients, under two faults at a time.
    Everything,
    /// Caches in the clients, eviction, and subscribers that come back.
    Caches,
    /// Writes in doubt, and those of clients that have left or were killed.
    LateWrites,
    /// Long scripts, and long replies.
    LongCommands,
    /// Clients that know only gateways.
    Gateways,
}

impl Theme {
    const ALL: [Self; 11] = [
        Self::Jobs,
        Self::Users,
        Self::Messages,
        Self::Expiry,
        Self::Groups,
        Self::Operators,
        Self::Everything,
        Self::Caches,
        Self::LateWrites,
        Self::LongCommands,
        Self::Gateways,
    ];

    pub(super) fn of(seed: u64) -> Self {
        Self::ALL[(seed.wrapping_sub(1) % Self::ALL.len() as u64) as usize]
    }

    /// Whether pauses, kills and stops come just after a beat, while the clients' commands are under way.
    pub(super) fn strikes_at_beats(self) -> bool {
        matches!(self, Self::LateWrites | Self::LongCommands | Self::Everything | Self::Gateways)
    }
}
