//! How fast a large snapshot is written: as slowly as the log allows, and evenly.
//!
//! Writing a snapshot takes processors and the disk from clients that wait for answers. The log
//! behind the last snapshot grows meanwhile, and is read again by a restart. So the writer rests
//! between two bursts, and rests the longer the further it is ahead: of the content as much is to be
//! written as the log has used up of what it may grow by. In haste at the end it would cost clients
//! more than it spared them at the beginning.
//!
//! If the log was longer than it should be already, it may grow by the same part of that.

use std::time::{Duration, Instant};

use crate::peer::Shared;
use crate::rules::SnapshotReason;

/// So many times as long as it has worked the writer rests, if it is neither ahead nor behind.
const REST_PER_WORK: u32 = 5;
/// The longest rest.
const REST_MAX: Duration = Duration::from_millis(500);

/// How fast one snapshot is written.
pub(super) struct Pace {
    why: SnapshotReason,
    index: u64,
    /// About how many bytes it will have.
    total: u64,
    /// How long the log was when it began.
    began_at: u64,
    rested: Instant,
}

impl Pace {
    /// Of a snapshot at `index` that begins now, and has about `total` bytes; if that is not known, as
    /// many as the last one, or as the log that it replaces.
    pub(super) fn begin(
        shared: &Shared,
        index: u64,
        why: SnapshotReason,
        total: Option<u64>,
    ) -> Self {
        let rested = Shared::now();
        shared.look(|rules, _| {
            let began_at = rules.log().entries_bytes();
            let total = total.unwrap_or_else(|| rules.snapshot_bytes().max(began_at));
            Self { why, index, total, began_at, rested }
        })
    }

    /// Rests, unless the snapshot is urgent; whether to go on. So many bytes are `written`.
    pub(super) fn go_on(&mut self, shared: &Shared, written: u64) -> bool {
        let worked = Shared::now().saturating_duration_since(self.rested);
        let (is_wanted, log_bytes, has_room) = shared.look(|rules, _| {
            (rules.wants_snapshot(self.index), rules.log().entries_bytes(), rules.has_room())
        });
        let is_running = shared.rest(self.rest_after(worked, written, log_bytes, has_room));
        self.rested = Shared::now();
        is_wanted && is_running
    }

    fn rest_after(
        &self,
        worked: Duration,
        written: u64,
        log_bytes: u64,
        has_room: bool,
    ) -> Duration {
        match self.why {
            SnapshotReason::LogIsLong { limit } if has_room => {
                let used =
                    permille_used(self.began_at, log_bytes, longest(limit.max(self.began_at)));
                let percent = percent_of_rest(permille(written, self.total), used);
                (worked * REST_PER_WORK * percent / 100).min(REST_MAX)
            }
            SnapshotReason::LogIsLong { .. }
            | SnapshotReason::DiskIsFull
            | SnapshotReason::Asked => Duration::ZERO,
        }
    }
}

/// A log of less than this is short: clients hardly notice how fast the snapshot is written that
/// replaces it, and more of it would be a large part of the memory that a small state takes.
const SHORT_BYTES: u64 = 64 << 20;

/// How long the log is to be at most when a snapshot is written that was due at `limit`. As the next is due
/// when as much has come again, a higher limit spares writing, and a longer margin only lets it be slower.
fn longest(limit: u64) -> u64 {
    limit.saturating_add(if limit < SHORT_BYTES { limit / 8 } else { limit / 10 * 4 })
}

/// How much of what it may grow by the log has used up, which was `began_at` and is `now` bytes long.
fn permille_used(began_at: u64, now: u64, longest: u64) -> u32 {
    match longest.checked_sub(began_at) {
        None | Some(0) => u32::MAX,
        Some(margin) => permille(now.saturating_sub(began_at), margin),
    }
}

fn permille(part: u64, whole: u64) -> u32 {
    let permille = u128::from(part) * 1000 / u128::from(whole.max(1));
    u32::try_from(permille).unwrap_or(u32::MAX)
}

/// From 200, if a tenth of all, or more, is written ahead of time, to 0, if as much is late.
fn percent_of_rest(permille_written: u32, permille_used: u32) -> u32 {
    (permille_written.min(1000) + 100).saturating_sub(permille_used).min(200)
}

#[cfg(test)]
mod tests;
