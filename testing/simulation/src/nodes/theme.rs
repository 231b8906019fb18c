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
}

impl Theme {
    const ALL: [Self; 7] = [
        Self::Jobs,
        Self::Users,
        Self::Messages,
        Self::Expiry,
        Self::Groups,
        Self::Operators,
        Self::Everything,
    ];

    pub(super) fn of(seed: u64) -> Self {
        Self::ALL[(seed.wrapping_sub(1) % Self::ALL.len() as u64) as usize]
    }
}
