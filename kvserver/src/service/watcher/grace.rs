//! Decides when key expiry resumes after a stall.
//!
//! While a slow command blocks writes, clients cannot renew their locks, so the leader pauses key expiry. The pause
//! must outlast the command by a *grace period*, in which the delayed renewals are executed.

use std::mem;
use std::time::{Duration, Instant};

/// Key expiry stays paused until writes have been processed without delay for this long. The delayed writes need that
/// time, because not all of them are at the leader when the stall ends. Some are still in a front end, or are queued
/// behind another command of their connection.
pub(super) const GRACE: Duration = Duration::from_millis(500);

/// The pause ends this long after the last `Stall` entry, even if writes stay slow.
pub(super) const GRACE_MAX: Duration = Duration::from_secs(5);

/// What the watcher sees at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Observation {
    pub(super) is_paused: bool,
    /// Whether writes wait, for the applier or for a majority.
    pub(super) is_held_up: bool,
}

pub(super) struct Grace {
    last_observation: Observation,
    /// When this peer last appended a `Stall` entry, which pauses key expiry. If an earlier leader began the pause, it
    /// is the time at which this peer noticed the pause or a change of leader.
    noted_at: Option<Instant>,
    /// Writes may have waited until this time.
    held_up_until: Instant,
}

impl Grace {
    pub(super) fn new(now: Instant) -> Self {
        Self { last_observation: Observation::default(), noted_at: None, held_up_until: now }
    }

    pub(super) fn observe(&mut self, observation: Observation, now: Instant) {
        let earlier = mem::replace(&mut self.last_observation, observation);
        // An earlier leader may have appended the `Stall` entry.
        let has_pause_begun = observation.is_paused && !earlier.is_paused;
        if has_pause_begun {
            self.note_stall(now);
        }
        // If the previous observation saw writes being delayed, that delay may have lasted until just now. So it also
        // restarts the grace period.
        if has_pause_begun || observation.is_held_up || earlier.is_held_up {
            self.held_up_until = self.held_up_until.max(now);
        }
    }

    /// Extends the grace period, because the writes that waited at the previous leader must first find the new one.
    pub(super) fn on_new_leader(&mut self, now: Instant) {
        self.held_up_until = now + GRACE;
        if self.last_observation.is_paused {
            self.note_stall(now);
        }
    }

    pub(super) fn note_stall(&mut self, now: Instant) {
        self.noted_at = Some(now);
    }

    pub(super) fn noted_for(&self, now: Instant) -> Duration {
        self.noted_at.map_or(Duration::MAX, |at| now - at)
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        now >= self.held_up_until + GRACE || self.noted_for(now) >= GRACE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD_UP: Observation = Observation { is_paused: true, is_held_up: true };
    const FREE: Observation = Observation { is_paused: true, is_held_up: false };

    #[track_caller]
    fn assert_ends_at(grace: &Grace, end: Instant) {
        assert!(!grace.is_over(end.checked_sub(Duration::from_millis(1)).unwrap()));
        assert!(grace.is_over(end));
    }

    #[test]
    fn a_late_observation_does_not_shorten_the_grace_period() {
        let start = Instant::now();
        let mut grace = Grace::new(start);
        grace.observe(HELD_UP, start);
        grace.observe(FREE, start + 2 * GRACE);
        assert_ends_at(&grace, start + 3 * GRACE);
    }

    #[test]
    fn a_pause_that_an_earlier_leader_has_appended_gets_its_grace_whenever_it_is_applied() {
        let start = Instant::now();
        for (applied_after, ends_after) in [(Duration::ZERO, 2 * GRACE), (20 * GRACE, 21 * GRACE)] {
            let mut grace = Grace::new(start);
            grace.on_new_leader(start);
            grace.observe(FREE, start + applied_after);
            assert_ends_at(&grace, start + ends_after);
        }
    }

    #[test]
    fn a_long_election_does_not_use_up_the_grace_period() {
        let start = Instant::now();
        let mut grace = Grace::new(start);
        grace.observe(FREE, start);
        grace.on_new_leader(start + GRACE_MAX);
        assert_ends_at(&grace, start + GRACE_MAX + 2 * GRACE);
    }

    #[test]
    fn writes_that_stay_slow_do_not_pause_expiry_for_ever() {
        let start = Instant::now();
        let mut grace = Grace::new(start);
        grace.observe(HELD_UP, start);
        grace.observe(HELD_UP, start + GRACE_MAX);
        assert_ends_at(&grace, start + GRACE_MAX);
    }
}
