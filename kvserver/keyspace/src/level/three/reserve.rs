//! The *reserve*: extra space above a full store's limit, in which the store still accepts the writes with which job
//! queue workers record their progress.
//!
//! The reserve begins at the size that the store had when it became full, which may be far above the limit.

use crate::key::FULL_SINCE;
use crate::keyspace::Keyspace;
use crate::operation::OpError;

/// The size of the reserve above `maxmemory`, as a multiple of the size at which the store became full. The factor is
/// high because a failed job with its error report is much larger than a new job.
const RESERVE_FACTOR: u64 = 7;

const RESERVE_BYTES_MIN: u64 = 1 << 20;

/// The state of a store whose data exceeds `maxmemory` or the disk limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Full {
    /// The error for a command that adds data.
    pub(crate) error: OpError,
    pub(crate) reserve: Reserve,
}

/// Whether a full store has space left in its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reserve {
    /// The feature level has no reserve.
    Absent,
    Spent,
    Left,
}

impl Full {
    /// The fullness of `keyspace` for the next command; `None` if it does not count as full.
    ///
    /// A client expects deleted data to stop counting at once. But large collections are freed gradually, and the size
    /// of that garbage is unknown. So while there is garbage, each command frees some of it, and the store does not
    /// count as full. It does count as full again if its size has doubled since it exceeded the limit, or if the
    /// reserve is used up.
    pub(super) fn of(keyspace: &mut Keyspace) -> Option<Self> {
        if !keyspace.level().rules().can_drain_when_full {
            return keyspace.exceeded_limit().map(|error| Self { error, reserve: Reserve::Absent });
        }
        let error = keyspace.exceeded_limit_after_freeing();

        let noted = keyspace.number_in(FULL_SINCE);
        let full_since = error.map(|_| noted.unwrap_or_else(|| keyspace.state_bytes()));
        if full_since != noted {
            keyspace.set_number_in(FULL_SINCE, full_since);
        }

        let (error, full_since) = error.zip(full_since)?;
        let reserve_bytes = RESERVE_BYTES_MIN.max(match error {
            OpError::DisksAreFull => full_since / 2,
            _ => RESERVE_FACTOR * full_since,
        });
        let has_reserve = keyspace.state_bytes() < full_since + reserve_bytes;
        let reserve = if has_reserve { Reserve::Left } else { Reserve::Spent };
        let may_be_garbage =
            has_reserve && keyspace.has_garbage() && keyspace.state_bytes() / 2 < full_since;
        (!may_be_garbage).then_some(Self { error, reserve })
    }
}

impl Keyspace {
    /// Whether this feature level's reserve lets the data exceed the disk limit by half.
    pub fn has_wide_reserve(&self) -> bool {
        let rules = self.level().rules();
        rules.can_drain_when_full && !rules.checks_growth_afterwards
    }
}
