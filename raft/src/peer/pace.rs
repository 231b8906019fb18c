//! Throttles the writing of a large snapshot, so that the work is spread evenly over as much time
//! as the growth of the log allows.
//!
//! Writing a snapshot takes CPU time and disk bandwidth from clients, so it should be slow. But the
//! log grows meanwhile, and a restart has to replay all of it. So the log may grow only by a
//! certain amount during the snapshot, its *allowance*.
//!
//! The snapshot thread writes in pieces, and pauses between them. It is on schedule if the fraction
//! of the snapshot that is written equals the fraction of the allowance that is used. The further
//! it is ahead of schedule, the longer it pauses. An even pace matters, because a rush at the end
//! would cost clients more than a slow start had saved them.
//!
//! The allowance is a fraction of the log's size limit, or of the log's actual size if that is
//! already over the limit when the snapshot begins. Memory use and the applier's CPU time have
//! allowances too (`rules/state/unsaved.rs`). The allowance of which the largest fraction is used
//! sets the pace.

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
    /// Starts the throttle for a snapshot at `index`, whose size is about `total` bytes. If `total`
    /// is `None`, the size of the last snapshot or the size of the log is assumed, whichever is
    /// greater.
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

    /// Whether this snapshot is a candidate for being abandoned in favour of a quicker one. That is
    /// the case if the snapshot is not urgent, the applier is waiting for it, and much of it
    /// remains to be written. `written` is the number of bytes written so far.
    pub(super) fn holds_up_writers(&self, shared: &Shared, written: u64) -> bool {
        let rest_bytes = self.total.saturating_sub(written);
        self.why.log_limit().is_some()
            && shared.look(|rules, _| rules.is_applier_held_up_by(rest_bytes))
    }

    /// Pauses after a piece, unless the snapshot is urgent; `written` counts the bytes so far.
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

/// A log below this size may grow by only an eighth during a snapshot, instead of 40 %. The
/// snapshot of such a log is too small for clients to notice, so it need not be slow. And a longer
/// log would add much to the memory use of a peer with a small state.
const SHORT_LOG_BYTES: u64 = 64 << 20;

/// The size to which the log may grow while a snapshot is being written. `limit` is the log size at
/// which that snapshot became due.
///
/// The extra growth only lets the snapshot be written more slowly. It does not make snapshots less
/// frequent, because the next one is still due when the log reaches `limit` again.
fn longest(limit: u64) -> u64 {
    limit.saturating_add(if limit < SHORT_LOG_BYTES { limit / 8 } else { limit / 10 * 4 })
}

/// How much of its growth allowance the log has used, in thousandths. The arguments are sizes of
/// the log in bytes: `began_at` when the snapshot began, `now` at present, and `longest` the
/// permitted maximum.
fn permille_used(began_at: u64, now: u64, longest: u64) -> u32 {
    match longest.checked_sub(began_at) {
        None | Some(0) => u32::MAX,
        Some(margin) => permille(now.saturating_sub(began_at), margin),
    }
}

/// The length of the next pause, as a percentage of the normal pause. It is 100 if the snapshot is
/// on schedule. It rises to 200 when the snapshot is ahead by a tenth of its size, and falls to 0
/// when the snapshot is behind by a tenth.
fn pause_percent(permille_written: u32, permille_used: u32) -> u32 {
    (permille_written.min(1000) + 100).saturating_sub(permille_used).min(200)
}

#[cfg(test)]
mod tests;
