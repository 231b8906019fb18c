//! Whether the data may still grow.
//!
//! Two limits stop it: the setting `maxmemory`, and the *disk limit*, which the leader derives from the members'
//! disks. The disk limit leaves room for the log and for the next snapshot, so a full store can still delete.
//! A full store has a *reserve* for the books of the workers that empty it. The reserve begins at the size that the
//! store had when it became full, which may be far above the limit.

use super::Keyspace;
use crate::key::{DISK_LIMIT, FULL_SINCE, PIECES, SLOTS};
use crate::operation::OpError;

/// A full store frees this many chunks of deleted collections before a command.
const FREED_CHUNKS: usize = 256;

/// The reserve above `maxmemory` is this many times the data. A failed job with its error is far longer than a new one.
const RESERVE_FACTOR: u64 = 7;

const RESERVE_BYTES_MIN: u64 = 1 << 20;

/// The data is above one of its limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Full {
    /// The answer to a command that adds to the data.
    pub(crate) error: OpError,
    pub(crate) reserve: Reserve,
}

/// Whether a full store has room in its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reserve {
    /// The level has none.
    Absent,
    Spent,
    Left,
}

impl Keyspace {
    /// The size of all records above which commands may not add to them, if the disks are small enough for one.
    #[doc(hidden)]
    pub fn disk_limit(&self) -> Option<u64> {
        self.number_in(DISK_LIMIT)
    }

    /// Sets the [`disk_limit`](Self::disk_limit).
    #[doc(hidden)]
    pub fn set_disk_limit(&mut self, bytes: Option<u64>) {
        self.set_number_in(DISK_LIMIT, bytes);
    }

    /// The size that counts for the disk limit. It is exact only while the tree counts.
    #[doc(hidden)]
    pub fn state_bytes(&self) -> u64 {
        self.tree.counted().record_bytes() - self.tree.counted()[PIECES].bytes
    }

    /// How full the store is for the next command.
    ///
    /// Deleted data must stop counting at once, but the size of the garbage is not known. So while there is garbage,
    /// each command frees some, and may use the reserve until the data has doubled.
    pub(crate) fn fullness(&mut self) -> Option<Full> {
        let mut error = self.exceeded_limit();
        if !self.level.rules().can_be_emptied {
            return error.map(|error| Full { error, reserve: Reserve::Absent });
        }
        if error.is_some() && self.has_garbage() {
            self.collect_garbage(FREED_CHUNKS);
            error = self.exceeded_limit();
        }

        let noted = self.number_in(FULL_SINCE);
        let full_since = error.map(|_| noted.unwrap_or_else(|| self.state_bytes()));
        if full_since != noted {
            self.set_number_in(FULL_SINCE, full_since);
        }

        let (error, full_since) = error.zip(full_since)?;
        let reserve_bytes = RESERVE_BYTES_MIN.max(match error {
            OpError::DisksAreFull => full_since / 2,
            _ => RESERVE_FACTOR * full_since,
        });
        let has_reserve = self.state_bytes() < full_since + reserve_bytes;
        let reserve = if has_reserve { Reserve::Left } else { Reserve::Spent };
        let may_be_garbage =
            has_reserve && self.has_garbage() && self.state_bytes() / 2 < full_since;
        (!may_be_garbage).then_some(Full { error, reserve })
    }

    /// Without a limit the tree need not count, which makes a replay faster.
    fn exceeded_limit(&mut self) -> Option<OpError> {
        if let Some(limit) = self.disk_limit() {
            self.tree.set_counting(true);
            if self.state_bytes() > limit {
                return Some(OpError::DisksAreFull);
            }
        }
        let limit = self.share_of_maxmemory()?;
        let has_too_much_data = self.totals().data_bytes() > limit && !self.will_make_room(limit);
        (has_too_much_data || self.settings.libraries().exceed(self.settings.maxmemory()))
            .then_some(OpError::OutOfMemory)
    }

    /// One of several groups has a share of `maxmemory` for each of its slots, since that limit is for the data of
    /// all groups together.
    pub(crate) fn share_of_maxmemory(&self) -> Option<u64> {
        let limit = self.settings.maxmemory();
        let slots = if self.sharding.is_on { self.sharding.slots_held } else { SLOTS };
        let share = || u128::from(limit) * u128::from(slots) / u128::from(SLOTS);
        (limit > 0).then(|| share().try_into().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests;
