//! The replicated clock by which keys expire, and the timestamps in the log with which leaders advance it.
//! Nothing in this file reads a real clock.
//!
//! **A key never expires early.** The replicated clock never goes back, and never runs faster than real time. Within a
//! Raft term it follows the leader's monotonic clock. The first timestamp of the next term advances it only by time
//! that has certainly passed, which is the time since some member applied the previous timestamp. So the clock stops
//! while all nodes are down, and no wall clock can move it.
//!
//! **Monotonic clocks are trusted.** Each must count real time, even while its process or machine is paused, and no two
//! may drift apart by one part in a thousand. Their origins do not matter. If a leader's monotonic clock runs fast,
//! keys expire early by that amount.
//!
//! **A key expires only slightly late.** While any key has a deadline, the leader timestamps every entry. If no client
//! writes, the leader appends a *tick*, an entry with only a timestamp, when a key is due to expire. It also appends a
//! tick every 500 ms. After a restart of all nodes the clock resumes from the last timestamp, so it then loses at most
//! 500 ms of the time for which the cluster was running.
//!
//! **Unix time** is the replicated clock plus an offset. The offset jumps after an outage, and when the wall clocks are
//! set. The leader derives the offset from the latest time that a majority of the nodes' wall clocks has reached
//! (`kvserver/src/service/clock/wall_clocks.rs`). Replicas only apply the time in the leader's timestamp. The way in
//! which the leader chooses that time can therefore change without a new feature level.
//!
//! **A deadline** is the time at which a key expires. It is either a time on the replicated clock in milliseconds, or
//! *absolute*: a Unix time that a client has given. Absolute deadlines are not converted to the replicated clock. They
//! have their own expiry index, and only they are affected when the Unix offset jumps. Both kinds are encoded as one
//! number, so that the same storage formats can hold either.

use serde::{Deserialize, Serialize};

/// The largest error that is corrected gradually. If the state's Unix time is ahead of the nodes' wall clocks by less
/// than this, it runs at half speed until the wall clocks catch up. A larger difference means that the wall clocks were
/// set, and Unix time jumps with them.
const SLEW_MICROS_MAX: i64 = 2_000_000;

/// The monotonic clocks of two machines drift apart by less than one part in this many.
const DRIFT_PARTS: i64 = 1000;

/// An absolute deadline is encoded as its Unix time plus this number. A deadline that results from a time to live is
/// never this large, so the two kinds can be told apart.
const ABSOLUTE_BEGIN: u64 = 3 << 62;

/// Absolute deadlines lie before this Unix time, in the year 2248.
pub(crate) const ABSOLUTE_MILLIS_END: u64 = 1 << 43;

/// Encodes a Unix time in milliseconds as an absolute deadline. Returns `None` if it is too far in the future.
pub(crate) fn absolute_deadline(unix_millis: u64) -> Option<u64> {
    (unix_millis < ABSOLUTE_MILLIS_END).then(|| ABSOLUTE_BEGIN + unix_millis)
}

/// The Unix time of `deadline` in milliseconds, if it is absolute.
#[inline]
pub(crate) fn unix_time_in(deadline: u64) -> Option<u64> {
    deadline.checked_sub(ABSOLUTE_BEGIN).filter(|millis| *millis < ABSOLUTE_MILLIS_END)
}

/// The clock of the replicated state. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    /// The term of the last timestamp, or 0 before the first one.
    pub term: u64,
    /// The time on the replicated clock. It is never negative.
    pub micros: i64,
    /// The replicated time minus the monotonic time of the leader of `term`.
    pub leader_offset: i64,
    /// Unix time minus the replicated time.
    pub unix_offset: i64,
}

/// A node's observation of the replicated clock.
///
/// Readings are ordered so that the greater one is more informative. The greater reading either observed a later
/// timestamp, or proves that more time has passed since the same timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reading {
    /// The clock's term at that moment.
    pub term: u64,
    /// The clock's time at that moment.
    pub micros: i64,
    /// At least this many microseconds have passed since that moment.
    pub age: i64,
}

/// The timestamp that a leader puts into a log entry. The `NodeClock` of `oarlock-kvserver` creates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timestamp {
    /// The leader's term.
    #[doc(hidden)]
    pub term: u64,
    /// The leader's monotonic time.
    #[doc(hidden)]
    pub monotonic: i64,
    /// The latest observation of the replicated clock that the leader knows of (the greatest `Reading`). In the first
    /// timestamp of a term, it proves how much time has passed since the previous timestamp.
    #[doc(hidden)]
    pub last: Reading,
    /// The cluster's wall-clock time. A single node whose clock is ahead cannot advance it.
    #[doc(hidden)]
    pub wall: i64,
    /// By how much the state's Unix time may differ from `wall` without being corrected.
    #[doc(hidden)]
    pub wall_error: i64,
}

impl Clock {
    /// Returns the clock after applying `timestamp`, or `None` if a leader of a later term has already advanced it.
    pub fn after(self, timestamp: &Timestamp) -> Option<Self> {
        if timestamp.term < self.term {
            return None;
        }

        // The first timestamp of a term fixes the offset between the new leader's monotonic clock and the replicated
        // clock.
        let leader_offset = if timestamp.term == self.term {
            self.leader_offset
        } else {
            let now = self.micros.saturating_add(self.time_surely_passed(timestamp.last));
            now.saturating_sub(timestamp.monotonic)
        };
        let timestamped_micros = timestamp.monotonic.saturating_add(leader_offset);
        let micros = self.micros.max(timestamped_micros);

        let wall_offset = timestamp.wall.saturating_sub(timestamped_micros);
        let ahead_of_wall = self.unix_offset.saturating_sub(wall_offset);
        let unix_offset = if self.term == 0 {
            wall_offset
        } else if ahead_of_wall.saturating_abs() <= timestamp.wall_error {
            self.unix_offset
        } else if (0..SLEW_MICROS_MAX).contains(&ahead_of_wall) {
            self.unix_offset - ahead_of_wall.min((micros - self.micros) / 2)
        } else {
            wall_offset
        };
        Some(Self { term: timestamp.term, micros, leader_offset, unix_offset })
    }

    /// A lower bound on the time that has passed since the last timestamp, according to a new leader's `reading`.
    ///
    /// The new leader may not have applied the last timestamp when it took the reading. The reading then refers to an
    /// earlier timestamp, and its age includes the time between the two timestamps. The clock has already counted that
    /// time, so it is subtracted, together with a margin for clock drift.
    fn time_surely_passed(self, reading: Reading) -> i64 {
        if reading.term != self.term {
            return 0;
        }
        let counted = self.micros.saturating_sub(reading.micros).max(0);
        let drift = counted / DRIFT_PARTS;
        reading.age.saturating_sub(counted).saturating_sub(drift).max(0)
    }

    /// The replicated time in milliseconds, which is the unit of deadlines.
    pub fn millis(self) -> u64 {
        self.micros.unsigned_abs() / 1000
    }

    /// Unix time in microseconds.
    pub fn unix_micros(self) -> u64 {
        self.micros.unsigned_abs().saturating_add_signed(self.unix_offset)
    }

    /// Unix time in milliseconds.
    pub(crate) fn unix_millis(self) -> u64 {
        self.unix_micros() / 1000
    }

    /// The replicated time at which `deadline` is due. For an absolute deadline, this uses the current Unix offset.
    #[inline]
    pub(crate) fn resolve(self, deadline: u64) -> u64 {
        // The replicated time and Unix time are rounded to milliseconds separately. Unix time runs at half speed while
        // it is slightly ahead of the wall clocks. With any other rounding, a deadline that has passed could then move
        // back into the future.
        let due_at =
            |unix_millis: u64| (self.millis() + unix_millis).saturating_sub(self.unix_millis());
        unix_time_in(deadline).map_or(deadline, due_at)
    }

    /// The milliseconds until `deadline` is due, or 0 if it is due already.
    pub(crate) fn millis_until(self, deadline: u64) -> u64 {
        self.resolve(deadline).saturating_sub(self.millis())
    }

    /// Converts a Unix time in milliseconds to a time on the replicated clock.
    pub(crate) fn deadline_at(self, unix_millis: u64) -> u64 {
        unix_millis.saturating_add_signed(-self.unix_offset.div_euclid(1000))
    }

    /// The Unix time of a deadline, in milliseconds.
    pub(crate) fn unix_millis_of(self, deadline: u64) -> u64 {
        unix_time_in(deadline)
            .unwrap_or_else(|| deadline.saturating_add_signed(self.unix_offset.div_euclid(1000)))
    }
}

/// The clock of a replicated state, and the time at which its next key expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// The state's clock.
    #[doc(hidden)]
    pub clock: Clock,
    /// No key has an earlier deadline; `None` if no key has a deadline.
    #[doc(hidden)]
    pub next_deadline: Option<u64>,
}

impl Timing {
    /// The replicated time, in milliseconds since the first timestamp. A key has expired once this time is past its
    /// deadline.
    pub fn millis(&self) -> u64 {
        self.clock.millis()
    }
}
