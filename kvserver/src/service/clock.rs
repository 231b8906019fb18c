//! One node's estimate of the cluster's time.
//!
//! Key expiry uses a *replicated clock*, which is part of the state machine and is advanced only by log entries. While
//! a node leads, its [`NodeClock`] creates the timestamps for those entries. The `NodeClock` also says when
//! a *tick* is due, which is an entry that only advances the clock. This file reads no system clock; the caller passes
//! the time in.

mod wall_clocks;

use std::time::Duration;

use oarlock_keyspace::Op;
use oarlock_keyspace::clock::{Reading, Timestamp, Timing};
use oarlock_raft::{PeerId, Term};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use self::wall_clocks::{Estimate, Evidence, Sample, WallClocks};
use crate::service::timing::FAILOVER_MAX;

/// The minimum and the maximum time from the last timestamp in the log to the next tick. Within these bounds, the
/// leader schedules the tick for the moment at which the next key expires.
const TICK_MICROS_MIN: i64 = 5_000;
const TICK_MICROS_MAX: i64 = 500_000;

/// A node's two clocks at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The time since any fixed moment. That moment must stay the same for one [`NodeClock`].
    pub monotonic: Duration,
    /// The time since the Unix epoch. It may be wrong, and it may jump.
    pub wall: Duration,
}

/// A node's knowledge of the time, as it reports it to the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    /// The node's latest reading of the replicated clock, and the age of that reading.
    last: Reading,
    /// The node's wall clock, in microseconds since the Unix epoch.
    wall: i64,
}

impl Wire for ClockReport {}

/// The clock of one node, for a program that runs a [`KvMachine`](crate::KvMachine) itself. A
/// [`KvServer`](crate::KvServer) already has one.
///
/// ```
/// use std::time::Duration;
/// use oarlock_kvserver::{KvMachine, NodeClock, Now, Request};
///
/// let mut machine = KvMachine::default();
/// let mut clock = NodeClock::default();
/// for second in 1..=3 {
///     let now = Now { monotonic: Duration::from_secs(second), wall: Duration::ZERO };
///     machine.apply_at(second, Request::tick(clock.timestamp(1, now))).unwrap();
///     clock.observe(machine.timing(), now);
/// }
/// assert_eq!(machine.timing().millis(), 2000);
/// ```
#[derive(Clone, Debug, Default)]
pub struct NodeClock {
    timing: Timing,
    /// The latest known reading of the replicated clock. Its `age` field is normalized to monotonic time 0, so that it
    /// needs no updates. To get the current age, add the current monotonic time.
    last: Reading,
    walls: WallClocks,
    /// Whether the log gets timestamps and ticks even if no key has an expiry time. Archiving needs that.
    pub(crate) dates_log: bool,
}

impl NodeClock {
    /// Records the state machine's `timing`, after the machine has applied an entry or a snapshot.
    pub fn observe(&mut self, timing: Timing, now: Now) {
        self.timing = timing;
        let reading = Reading { term: timing.clock.term, micros: timing.clock.micros, age: 0 };
        self.keep_if_later(reading, now);
    }

    /// Whether the entry with `ops` needs a timestamp. It does if an operation uses the time, if any key has an expiry
    /// time, or if the log is archived. Otherwise entries have no timestamps, so a store without TTLs has no overhead
    /// for the clock.
    pub fn must_timestamp(&self, ops: &[Op]) -> bool {
        self.dates_log || self.timing.next_deadline.is_some() || ops.iter().any(Op::needs_time)
    }

    /// Whether a [`timestamp`](Self::timestamp) can be created without trusting this node's wall clock alone.
    ///
    /// The first timestamp in the log sets the replicated Unix time, so one wrong clock must not decide it. This method
    /// therefore returns false if the state has no timestamp yet, the group has other members, and none of them has
    /// [reported](Self::hear) its clock recently. The leader should then query the members before it timestamps a
    /// request.
    pub fn may_timestamp(&self, now: Now) -> bool {
        self.timing.clock.term != 0 || self.estimate_wall(now).evidence != Evidence::OwnClock
    }

    /// Whether enough nodes have reported their wall clocks to trust the estimate of Unix time. That is the case if a
    /// majority of the clocks are within a second of each other, or if all members have reported recently.
    pub(crate) fn is_sure_of_wall(&self, now: Now) -> bool {
        self.estimate_wall(now).evidence == Evidence::Conclusive
    }

    /// Whether the replicated Unix time seems to have stood still during an outage, and has not been corrected yet.
    ///
    /// That is assumed if it is more than `FAILOVER_MAX` behind this node's wall clock, or behind the time that a
    /// majority of the clocks has reached. `leads_in` is the term in which this node leads, if it does. Once the state
    /// has a timestamp from that term, the result is false.
    pub(crate) fn is_from_before_outage(&self, leads_in: Option<Term>, now: Now) -> bool {
        let clock = self.timing.clock;
        let lag_ends_at = micros(Duration::from_micros(clock.unix_micros()) + FAILOVER_MAX);
        leads_in.is_none_or(|term| clock.term < term)
            && micros(now.wall).max(self.estimate_wall(now).reached) > lag_ends_at
    }

    /// A timestamp with the time `now`, for this node as the leader of `term`.
    pub fn timestamp(&self, term: Term, now: Now) -> Timestamp {
        let estimate = self.estimate_wall(now);
        let timestamp = self.timestamp_keeping_unix_time(term, now, estimate.reached);
        let clock = self.timing.clock.after(&timestamp).unwrap_or(self.timing.clock);
        let unix = clock.micros.saturating_add(clock.unix_offset);
        // The estimate lags behind real time if the other nodes' reports were slow to arrive. With archiving, that is
        // harmful: a point-in-time restore would treat this entry as older than it is. So use this node's own clock if
        // it is ahead of the estimate by no more than the reports' round-trip times can explain.
        let own = micros(now.wall);
        if self.dates_log && self.timing.clock.term != 0 && estimate.may_lag(own, unix) {
            return Timestamp { wall: own, ..timestamp };
        }
        Timestamp { wall_error: estimate.error_for(unix), ..timestamp }
    }

    /// Creates a timestamp that advances the replicated clock, but never corrects its offset to Unix time. `wall` is
    /// used only if the state has no Unix time yet.
    fn timestamp_keeping_unix_time(&self, term: Term, now: Now, wall: i64) -> Timestamp {
        let last = self.report(now).last;
        Timestamp { term, monotonic: micros(now.monotonic), last, wall, wall_error: i64::MAX }
    }

    /// How long this node, as the leader of `term`, may wait before it appends a
    /// [tick](crate::Request::tick). Returns `None` if no tick is needed.
    pub fn next_tick(&self, term: Term, now: Now) -> Option<Duration> {
        let Timing { clock, next_deadline } = self.timing;
        if self.dates_log && clock.term == 0 {
            return Some(Duration::ZERO);
        }
        let next_deadline = next_deadline.or(self.dates_log.then_some(u64::MAX));

        // A key expires in the first millisecond after its deadline.
        let expires_at = micros(Duration::from_millis(next_deadline?.saturating_add(1)));
        let interval = (expires_at - clock.micros).clamp(TICK_MICROS_MIN, TICK_MICROS_MAX);
        let timestamp = self.timestamp_keeping_unix_time(term, now, micros(now.wall));
        let elapsed = clock.after(&timestamp)?.micros - clock.micros;
        Some(Duration::from_micros((interval - elapsed).try_into().unwrap_or(0)))
    }

    /// Sets the other members whose wall clocks count. Without any, this node's wall clock decides
    /// alone.
    pub fn set_members(&mut self, others: impl IntoIterator<Item = PeerId>) {
        self.walls.set_nodes(others);
    }

    /// Creates this node's clock report for another member. The report includes the age of the last timestamp in the
    /// log, so a member that has restarted can learn how much time has passed since that timestamp.
    pub fn report(&self, now: Now) -> ClockReport {
        let has_reading = self.last.term != 0;
        let age = if has_reading { self.last.age.saturating_add(micros(now.monotonic)) } else { 0 };
        ClockReport { last: Reading { age, ..self.last }, wall: micros(now.wall) }
    }

    /// Records a clock report that the member `peer` made shortly before `now`. The wall clock reading in a report
    /// stays valid for 15 s, so the members should report every few seconds.
    pub fn hear(&mut self, peer: PeerId, report: ClockReport, now: Now) {
        self.hear_reading(report, now);
        self.hear_wall(peer, report, now.monotonic, now);
    }

    /// Records the replicated clock reading in the `report` of a member of the same group.
    pub(crate) fn hear_reading(&mut self, report: ClockReport, now: Now) {
        self.keep_if_later(report.last, now);
    }

    /// Records the wall clock reading in a `report` that `node` made between `asked_at` and `now`.
    pub(crate) fn hear_wall(
        &mut self,
        node: PeerId,
        report: ClockReport,
        asked_at: Duration,
        now: Now,
    ) {
        let heard_at = micros(now.monotonic);
        self.walls.hear(node, Sample { wall: report.wall, asked_at: micros(asked_at), heard_at });
    }

    /// Replaces the stored reading of the replicated clock by `reading`, if that one is later. `reading.age` must be
    /// its age at the time `now`.
    fn keep_if_later(&mut self, reading: Reading, now: Now) {
        let age = reading.age.saturating_sub(micros(now.monotonic));
        self.last = self.last.max(Reading { age, ..reading });
    }

    fn estimate_wall(&self, now: Now) -> Estimate {
        self.walls.estimate(micros(now.monotonic), micros(now.wall))
    }
}

fn micros(time: Duration) -> i64 {
    time.as_micros().try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
