//! Throttles the writing of a large snapshot: as slowly as the log's growth allows, and evenly.
//!
//! Writing a snapshot takes processor time and disk bandwidth from clients. But the log grows
//! meanwhile, and a restart has to read all of it. So the log gets a growth allowance, and the
//! writer pauses between bursts. It aims to have written the same fraction of the snapshot as the
//! log has used of its allowance, and pauses longer the further it is ahead. A rush at the end
//! would cost clients more than a slow start had saved them.
//!
//! If the log is already over its limit when the snapshot begins, the allowance is the same
//! fraction of its actual size. Memory and the applier's work have allowances too, and the one that
//! is used up most decides.

use std::time::{Duration, Instant};

use crate::peer::Shared;
use crate::rules::{SnapshotReason, permille};

/// When the writer is exactly on schedule, it pauses this many times as long as it worked.
const PAUSE_PER_WORK: u32 = 5;
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The throttle of one snapshot.
pub(super) struct Pace {
    why: SnapshotReason,
    index: u64,
    /// The estimated size of the snapshot, in bytes.
    total: u64,
    /// The size of the log when the snapshot began, in bytes.
    began_at: u64,
    /// When the last pause ended.
    resumed_at: Instant,
}

impl Pace {
    /// Starts the throttle for a snapshot at `index` with about `total` bytes. If the size is
    /// unknown, it is estimated as that of the last snapshot or of the log, whichever is greater.
    pub(super) fn begin(
        shared: &Shared,
        index: u64,
        why: SnapshotReason,
        total: Option<u64>,
    ) -> Self {
        let resumed_at = Shared::now();
        shared.look(|rules, _| {
            let began_at = rules.log().entries_bytes();
            let total = total.unwrap_or_else(|| rules.snapshot_bytes().max(began_at));
            Self { why, index, total, began_at, resumed_at }
        })
    }

    /// Whether this snapshot is not urgent, but would block the applier for a long time. `written`
    /// counts the bytes so far.
    pub(super) fn holds_up_writers(&self, shared: &Shared, written: u64) -> bool {
        let rest_bytes = self.total.saturating_sub(written);
        self.why.log_limit().is_some()
            && shared.look(|rules, _| rules.is_applier_held_up_by(rest_bytes))
    }

    /// Pauses after a burst, unless the snapshot is urgent; `written` counts the bytes so far.
    /// Returns whether the snapshot is still wanted.
    pub(super) fn throttle(&mut self, shared: &Shared, written: u64) -> bool {
        let worked = Shared::now().saturating_duration_since(self.resumed_at);
        let found = shared.step(|rules, _| {
            let due = rules.on_snapshot_progress(permille(written, self.total));
            let log_bytes = rules.log().entries_bytes();
            let pause = self.pause_after(worked, written, log_bytes, due, rules.has_room());
            (rules.wants_snapshot(self.index), pause)
        });
        let Ok((is_wanted, pause)) = found else { return false };
        let is_running = shared.pause(pause);
        self.resumed_at = Shared::now();
        is_wanted && is_running
    }

    fn pause_after(
        &self,
        worked: Duration,
        written: u64,
        log_bytes: u64,
        permille_due: u32,
        has_room: bool,
    ) -> Duration {
        let Some(limit) = self.why.log_limit().filter(|_| has_room) else { return Duration::ZERO };
        let used = permille_used(self.began_at, log_bytes, longest(limit.max(self.began_at)));
        let percent = pause_percent(permille(written, self.total), used.max(permille_due));
        (worked * PAUSE_PER_WORK * percent / 100).min(PAUSE_MAX)
    }
}

/// A log below this size gets a smaller allowance. Its snapshot is too small for clients to notice,
/// and a longer log would add much to the memory that a small state needs.
const SHORT_LOG_BYTES: u64 = 64 << 20;

/// The size that the log may reach while a snapshot is written that was due at `limit`.
///
/// The allowance only lets the writer go slower. It does not save snapshots, because the next one
/// is due when the log reaches `limit` again.
fn longest(limit: u64) -> u64 {
    limit.saturating_add(if limit < SHORT_LOG_BYTES { limit / 8 } else { limit / 10 * 4 })
}

/// How much of its allowance the log has used, in thousandths. The log had `began_at` bytes, has
/// `now`, and may reach `longest`.
fn permille_used(began_at: u64, now: u64, longest: u64) -> u32 {
    match longest.checked_sub(began_at) {
        None | Some(0) => u32::MAX,
        Some(margin) => permille(now.saturating_sub(began_at), margin),
    }
}

/// The length of a pause, in per cent of the normal one: 200 if the writer is a tenth of the
/// snapshot ahead or more, 0 if it is a tenth behind or more.
fn pause_percent(permille_written: u32, permille_used: u32) -> u32 {
    (permille_written.min(1000) + 100).saturating_sub(permille_used).min(200)
}

#[cfg(test)]
mod tests;
