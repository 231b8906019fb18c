//! Group commit: when a leader's new entries go to its disk and to its followers.
//!
//! One sync costs about the same for one entry as for many. Entries that arrive during a sync wait
//! for it to finish, and then share the next one.
//!
//! Callers whose commands shared a sync get their replies together, and usually submit their next
//! commands together. If the first of them started a sync alone, the others would have to wait for
//! it, and every sync would serve only some of the callers. So the log writer waits until one of
//! these happens:
//! - As many callers have arrived as shared the last sync.
//! - No caller has arrived for the duration of two writes (1 ms at most).
//! - The first caller has waited for the duration of eight writes (4 ms at most).
//! - So many entries are queued that the cost of the sync per entry is negligible
//!   ([`FULL_BATCH_ENTRIES`]).
//!
//! A single caller never waits, unless `Options::linger` is set.

use std::time::{Duration, Instant};

use crate::types::Index;

/// The log writer stops waiting for more callers once none has arrived for this many times the
/// average duration of a write. This interval is called the *quiet time*.
const QUIET_WRITES: u32 = 2;
/// The upper limit of that quiet time.
const QUIET_MAX: Duration = Duration::from_millis(1);
/// A shorter quiet time counts as zero, because a thread cannot sleep that briefly.
const QUIET_MIN: Duration = Duration::from_micros(50);
/// The moving average of write durations gives the latest write a weight of one in this many.
const WRITES_REMEMBERED: u32 = 8;
/// An entry waits for other entries to join its batch for at most this many times the average
/// duration of a write.
const BATCH_WAIT_WRITES: u32 = 8;
/// The upper limit of that wait.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(4);

/// A batch with this many entries is written without waiting for more callers, provided that it
/// also averages [`FULL_BATCH_ENTRIES_PER_CALLER`] entries per caller.
const FULL_BATCH_ENTRIES: Index = 200;
const FULL_BATCH_ENTRIES_PER_CALLER: Index = 16;

/// The average write duration is considered stale this long after the last write.
const RECENT: Duration = Duration::from_secs(30);

/// The callers and entries that have arrived since the log writer last took entries.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    /// How long every command waits for others, alone or not.
    linger: Duration,
    /// Whether the persister is non-blocking, so that any thread may write entries.
    pub(crate) is_instant: bool,
    /// The moving average of the duration of a write.
    write_takes: Duration,
    /// When the last write ended.
    written_at: Instant,
    last_arrival: Instant,
    /// How many callers have arrived, each with one or more commands.
    callers: u32,
    /// How many callers shared the previous write. As many are expected again.
    expected: u32,
    /// When the oldest waiting entry arrived.
    since: Option<Instant>,
    /// How many entries are waiting.
    entries: Index,
    /// The last entry that the log writer has taken.
    pub(crate) taken_index: Index,
    /// When the running write began, if there is one.
    pub(crate) writing_since: Option<Instant>,
}

impl GroupCommit {
    pub(crate) fn new(linger: Duration, now: Instant) -> Self {
        Self {
            linger,
            is_instant: false,
            write_takes: Duration::ZERO,
            written_at: now,
            last_arrival: now,
            callers: 0,
            expected: 0,
            since: None,
            entries: 0,
            taken_index: 0,
            writing_since: None,
        }
    }

    /// Records that a caller has appended `entries` entries. Returns whether to wake the log writer
    /// and to send the entries to the followers.
    ///
    /// The result is true for the first caller of a batch, for the last caller that is expected,
    /// and for a caller that fills the batch. If the log writer has not taken the batch within the
    /// maximum wait, the result is true for every caller, so that a slow disk at the leader does
    /// not keep entries from the followers.
    pub(crate) fn arrived(&mut self, entries: Index, now: Instant) -> bool {
        let was_full = self.is_batch_full();
        self.entries += entries;
        self.last_arrival = now;
        self.callers += 1;
        let is_first = self.since.is_none();
        let since = *self.since.get_or_insert(now);
        let is_last = self.callers == self.expected || (self.is_batch_full() && !was_full);
        is_first || is_last || now >= since + BATCH_WAIT_MAX
    }

    /// Until when the waiting entries are held for more; `None` if they should be written now.
    pub(crate) fn until(&self, now: Instant) -> Option<Instant> {
        let since = self.since?;
        let mut until = since + self.linger;
        if self.expects_others() {
            let longest = (self.write_takes * BATCH_WAIT_WRITES).min(BATCH_WAIT_MAX);
            until = until.max((self.last_arrival + self.quiet()).min(since + longest));
        }
        (now < until).then_some(until)
    }

    /// Whether fewer callers have arrived than shared the last sync, and the batch is still small.
    fn expects_others(&self) -> bool {
        self.callers < self.expected && !self.is_batch_full()
    }

    fn is_batch_full(&self) -> bool {
        self.entries
            >= FULL_BATCH_ENTRIES.max(FULL_BATCH_ENTRIES_PER_CALLER * Index::from(self.callers))
    }

    /// The time until which the leader may delay sending entries that the log writer has not taken
    /// yet. The delay lets a whole batch go to a follower in one message. The deadline is well
    /// after the time at which the log writer normally takes the batch.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        self.since.map(|since| since + self.linger + BATCH_WAIT_MAX * 2)
    }

    /// Whether the waiting entries are held for more.
    pub(crate) fn is_batching(&self) -> bool {
        self.expects_others() || !self.linger.is_zero()
    }

    /// Records that the log writer has taken all entries up to `last_index`.
    pub(crate) fn taken(&mut self, last_index: Index) {
        self.since = None;
        self.entries = 0;
        self.expected = std::mem::take(&mut self.callers);
        self.taken_index = last_index;
    }

    /// Records the end of a write, and updates the average duration.
    pub(crate) fn write_ends(&mut self, now: Instant) {
        if let Some(since) = self.writing_since.take() {
            let took = now.saturating_duration_since(since);
            // If the disk has been idle for a long time, the old average is stale. One quick write
            // is then enough to lower it.
            let is_recent = since < self.written_at + RECENT;
            let earlier = if is_recent { self.write_takes } else { self.write_takes.min(took) };
            self.written_at = now;
            self.write_takes = (earlier * (WRITES_REMEMBERED - 1) + took) / WRITES_REMEMBERED;
        }
    }

    /// The average duration of a log write, or zero if there has been no recent write. Without that
    /// reset, a disk that was slow once would be reported as slow for as long as its Raft group is
    /// idle.
    pub(crate) fn recent_write_time(&self, now: Instant) -> Duration {
        let is_recent = self.writing_since.unwrap_or(now) < self.written_at + RECENT;
        if is_recent { self.write_takes } else { Duration::ZERO }
    }

    /// How long the running write has taken so far.
    pub(crate) fn current_write_duration(&self, now: Instant) -> Duration {
        self.writing_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// The time without a new caller after which no further caller is expected.
    fn quiet(&self) -> Duration {
        let quiet = (self.write_takes * QUIET_WRITES).min(QUIET_MAX);
        if quiet < QUIET_MIN { Duration::ZERO } else { quiet }
    }
}

#[cfg(test)]
mod tests;
