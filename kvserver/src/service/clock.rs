//! What one node knows of the time: it makes the stamps while the node leads, and says when a tick is due. The caller
//! reads the clocks.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_keyspace::Op;
use oarlock_keyspace::clock::{Reading, Stamp, Timing};
use oarlock_raft::{PeerId, Term};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

/// The least and the most time from a stamp to the next tick, while any key has a deadline.
const TICK_MICROS_MIN: i64 = 5_000;
const TICK_MICROS_MAX: i64 = 500_000;

/// Wall clocks agree if they differ by no more than this.
const AGREED_MICROS: i64 = 1_000_000;

/// Unix time may differ by so much from wall clocks that agree: so its offset seldom changes, and `PEXPIRETIME` tells
/// exactly what `PEXPIREAT` was given.
const WALL_ERROR_MICROS: i64 = 100_000;

/// A node's two clocks at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Since any moment, the same for as long as the [`NodeClock`] lives.
    pub monotonic: Duration,
    /// Since the Unix epoch. It may be wrong, and may jump.
    pub wall: Duration,
}

/// What a node tells the other members of the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    last: Reading,
    wall: i64,
}

impl Wire for ClockReport {}

/// The time at one node, for a program that runs a [`KvMachine`](crate::KvMachine) itself. A
/// [`KvServer`](crate::KvServer) has its own.
///
/// ```
/// use std::time::Duration;
/// use oarlock_kvserver::{KvMachine, NodeClock, Now, Request};
///
/// let (mut machine, mut clock) = (KvMachine::default(), NodeClock::default());
/// for second in 1..=3 {
///     let now = Now { monotonic: Duration::from_secs(second), wall: Duration::ZERO };
///     machine.apply_at(second, Request::tick(clock.stamp(1, now))).unwrap();
///     clock.observe(machine.timing(), now);
/// }
/// assert_eq!(machine.timing().millis(), 2000);
/// ```
#[derive(Clone, Debug, Default)]
pub struct NodeClock {
    timing: Timing,
    /// The best reading of the state's clock, with the age that it would have at monotonic time 0.
    last: Reading,
    /// The wall time of each other member at monotonic time 0, once it has told.
    walls: BTreeMap<PeerId, Option<i64>>,
}

impl NodeClock {
    /// This node's machine has applied an entry or a snapshot.
    pub fn observe(&mut self, timing: Timing, now: Now) {
        self.timing = timing;
        self.note(Reading { term: timing.clock.term, micros: timing.clock.micros, age: 0 }, now);
    }

    /// Whether the entry with `ops` needs a stamp. A store that uses no time pays nothing for it.
    pub fn must_stamp(&self, ops: &[Op]) -> bool {
        self.timing.next_deadline.is_some() || ops.iter().any(Op::needs_time)
    }

    /// The stamp of this node, which leads in `term`.
    pub fn stamp(&self, term: Term, now: Now) -> Stamp {
        let (wall, wall_error) = self.wall(now);
        let last = self.report(now).last;
        Stamp { term, monotonic: micros(now.monotonic), last, wall, wall_error }
    }

    /// How long until this node, which leads in `term`, is to append a [tick](crate::Request::tick).
    pub fn next_tick(&self, term: Term, now: Now) -> Option<Duration> {
        let Timing { clock, next_deadline } = self.timing;
        let due = micros(Duration::from_millis(next_deadline?.saturating_add(1)));
        let pause = (due - clock.micros).clamp(TICK_MICROS_MIN, TICK_MICROS_MAX);
        let passed = clock.after(&self.stamp(term, now))?.micros - clock.micros;
        Some(Duration::from_micros((pause - passed).try_into().unwrap_or(0)))
    }

    /// Names the other members. Without any, this node's wall clock alone counts.
    pub fn set_members(&mut self, others: impl IntoIterator<Item = PeerId>) {
        let known = |peer| (peer, self.walls.get(&peer).copied().flatten());
        self.walls = others.into_iter().map(known).collect();
    }

    /// What to tell another member. A node that has restarted learns from it how old the last stamp is.
    pub fn report(&self, now: Now) -> ClockReport {
        let age = self.last.age.saturating_add(micros(now.monotonic));
        let age = if self.last.term == 0 { 0 } else { age };
        ClockReport { last: Reading { age, ..self.last }, wall: micros(now.wall) }
    }

    /// The member `peer` made this report, any time before `now`.
    pub fn hear(&mut self, peer: PeerId, report: ClockReport, now: Now) {
        self.note(report.last, now);
        if let Some(wall) = self.walls.get_mut(&peer) {
            *wall = Some(report.wall.saturating_sub(micros(now.monotonic)));
        }
    }

    fn note(&mut self, reading: Reading, now: Now) {
        let age = reading.age.saturating_sub(micros(now.monotonic));
        self.last = self.last.max(Reading { age, ..reading });
    }

    /// The members' wall time, and by how much it may be wrong.
    fn wall(&self, now: Now) -> (i64, i64) {
        let (own, monotonic) = (micros(now.wall), micros(now.monotonic));
        let others = self.walls.values().flatten().map(|wall| wall.saturating_add(monotonic));
        let mut walls: Vec<i64> = others.chain([own]).collect();
        walls.sort_unstable();
        let majority = self.walls.len().div_ceil(2) + 1;
        if walls.len() < majority {
            return (own, i64::MAX);
        }
        let spread = |walls: &[i64]| walls[walls.len() - 1].saturating_sub(walls[0]);
        let median = walls[walls.len() / 2];
        let is_agreed = walls.windows(majority).any(|walls| spread(walls) <= AGREED_MICROS);
        (median, if is_agreed { WALL_ERROR_MICROS } else { spread(&walls) })
    }
}

fn micros(time: Duration) -> i64 {
    time.as_micros().try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
