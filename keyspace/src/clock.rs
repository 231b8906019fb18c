//! Replicated time: the clock in the state, by which keys expire, and the stamps with which leaders move it. Nothing here
//! reads a clock.
//!
//! **Never early.** The state's clock never goes back, and never runs faster than real time. Within a term it follows the
//! leader's monotonic clock. The first stamp of the next term moves it only by time that has surely passed: the time since
//! a member applied the last stamp. So it stands still while all nodes are down, and no wall clock moves it.
//!
//! **Hardly late.** While any key has a deadline, the leader stamps every entry. Without other entries it appends a *tick*
//! when a key is due, and every 500 ms, so that a restart of all nodes forgets no more time than that.
//!
//! **Unix time** is the state's clock plus an offset, which follows the wall clocks of a majority. An absolute time becomes
//! a deadline when it is given, so a later change of the offset expires nothing.

use serde::{Deserialize, Serialize};

/// Unix time that is ahead of the wall clocks by less than this runs at half speed. Beyond it the wall clocks were set,
/// and Unix time is set, too.
const SLEW_MICROS_MAX: i64 = 2_000_000;

/// Monotonic clocks of two machines differ by less than one part in so many.
const DRIFT_PARTS: i64 = 1000;

/// The clock of the replicated state. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    /// The term of the last stamp; 0 before the first.
    pub term: u64,
    /// Never negative.
    pub micros: i64,
    /// Added to the monotonic time of that term's leader, it gives the state's time.
    pub leader_offset: i64,
    /// Added to the state's time, it gives Unix time.
    pub unix_offset: i64,
}

/// The state's clock showed `micros` in `term`, at least `age` microseconds ago. A greater reading is a better one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reading {
    pub term: u64,
    pub micros: i64,
    pub age: i64,
}

/// A leader's time, in an entry of the log: see [`NodeClock`](crate::NodeClock).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub term: u64,
    pub monotonic: i64,
    pub last: Reading,
    /// The members' wall time, and by how much it may be wrong.
    pub wall: i64,
    pub wall_error: i64,
}

impl Clock {
    /// The clock after `stamp`; `None` if a later leader has moved it since.
    pub fn after(self, stamp: &Stamp) -> Option<Self> {
        if stamp.term < self.term {
            return None;
        }
        let leader_offset = if stamp.term == self.term {
            self.leader_offset
        } else {
            self.micros.saturating_add(self.age_by(stamp.last)).saturating_sub(stamp.monotonic)
        };
        let stamped = stamp.monotonic.saturating_add(leader_offset);
        let micros = self.micros.max(stamped);
        let wanted = stamp.wall.saturating_sub(stamped);
        let ahead = self.unix_offset.saturating_sub(wanted);
        let unix_offset = match ahead {
            _ if self.term == 0 => wanted,
            _ if ahead.saturating_abs() <= stamp.wall_error => self.unix_offset,
            0..SLEW_MICROS_MAX => self.unix_offset - ahead.min((micros - self.micros) / 2),
            _ => wanted,
        };
        Some(Self { term: stamp.term, micros, leader_offset, unix_offset })
    }

    /// How much time has surely passed since the last stamp. A new leader may not have applied that stamp yet, so that its
    /// reading is of an earlier one.
    fn age_by(self, reading: Reading) -> i64 {
        if reading.term != self.term {
            return 0;
        }
        let counted = self.micros.saturating_sub(reading.micros).max(0);
        reading.age.saturating_sub(counted).saturating_sub(counted / DRIFT_PARTS).max(0)
    }

    /// The time in the unit of deadlines.
    pub fn millis(self) -> u64 {
        self.micros.unsigned_abs() / 1000
    }

    pub fn unix_micros(self) -> u64 {
        self.micros.unsigned_abs().saturating_add_signed(self.unix_offset)
    }

    /// The deadline for a Unix time in milliseconds.
    pub fn deadline_at(self, unix_millis: u64) -> u64 {
        unix_millis.saturating_add_signed(-self.unix_offset.div_euclid(1000))
    }

    /// The Unix time of a deadline, in milliseconds.
    pub fn unix_millis_of(self, deadline: u64) -> u64 {
        deadline.saturating_add_signed(self.unix_offset.div_euclid(1000))
    }
}

/// The time of a state, and when a key of it is due next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    pub clock: Clock,
    /// No key has an earlier deadline; `None` if no key has one.
    pub next_deadline: Option<u64>,
}

impl Timing {
    /// The state's clock: milliseconds since its first stamp. A key is gone once this is beyond its deadline.
    pub fn millis(&self) -> u64 {
        self.clock.millis()
    }
}
