//! The clock on which request deadlines are measured.
//!
//! A time-out should mean that the store is unavailable, not that it is busy. So the clock stops while the leader works
//! on a slow command, and while a large request or reply is being transferred. It also skips most of the time in which
//! this process could not have received a reply, because it was paused or was encoding a large request.

use std::time::{Duration, Instant};

/// The clock of one group's client. It counts from an arbitrary moment.
#[derive(Debug)]
pub(super) struct DeadlineClock {
    time: Duration,
    read_at: Instant,
    /// The most that the clock advances between two calls of `read`. While any request is pending, the retry thread
    /// reads the clock more often than this. A longer gap therefore means that this process was paused or blocked, and
    /// the excess is not counted.
    step_max: Duration,
    stands_until: Instant,
}

impl DeadlineClock {
    pub(super) fn new(step_max: Duration, now: Instant) -> Self {
        Self { time: Duration::ZERO, read_at: now, step_max, stands_until: now }
    }

    /// Returns the clock's time without updating `read_at`. Threads other than the retry thread use this method. If
    /// they called `read`, they would hide the gap that shows that the retry thread is blocked.
    pub(super) fn peek(&self, now: Instant) -> Duration {
        let has_run = now.saturating_duration_since(self.read_at.max(self.stands_until));
        self.time + has_run.min(self.step_max)
    }

    /// The clock's time. `now` must not be earlier than in the last call.
    pub(super) fn read(&mut self, now: Instant) -> Duration {
        self.time = self.peek(now);
        self.read_at = now;
        self.time
    }

    /// Stops the clock for at least this `duration`.
    pub(super) fn stop_for(&mut self, duration: Duration, now: Instant) {
        self.read(now);
        self.stands_until = self.stands_until.max(now + duration);
    }

    pub(super) fn is_stopped(&self, now: Instant) -> bool {
        now < self.stands_until
    }

    /// The earliest moment at which the clock may show `time`.
    pub(super) fn reaches(&self, time: Duration) -> Instant {
        self.read_at.max(self.stands_until) + time.saturating_sub(self.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_stops_while_the_leader_works_and_while_the_process_is_paused() {
        let start = Instant::now();
        let millis = Duration::from_millis;
        let at = |time| start + millis(time);
        let mut clock = DeadlineClock::new(millis(500), start);

        clock.stop_for(millis(1000), at(250));
        clock.stop_for(millis(1000), at(1200));
        assert_eq!(clock.reaches(millis(2000)), at(3950));
        assert_eq!(clock.read(at(2300)), millis(350));
        assert_eq!([30_000, 40_000].map(|time| clock.peek(at(time))), [millis(850); 2]);
        assert_eq!(clock.read(at(60_000)), millis(850));
    }
}
