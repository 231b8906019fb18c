//! Checks whether a recovery target that is given as a time identifies one position in a log.
//!
//! A scan stops at the first timestamp after the target. That is correct only if the cluster's clock was not ahead at
//! that point. The evidence for a clock that was ahead comes later in the log, when the clock is corrected and the
//! timestamps step back. So the rest of the log is searched for such steps.
//!
//! A step back has two explanations, and the log cannot tell them apart: either the clock was ahead before the step, or
//! it was behind after it. A restore assumes the first, because that leaves out fewer writes, and reports its doubt.
//!
//! The archive need not contain the correction: the cluster may have been lost first, or the step may be among the
//! heartbeat entries that an idle cluster has not uploaded yet. So a restore also checks whether it stops at a place
//! where the clock was set forward.

use std::fmt;

use oarlock_kvserver::Timestamp;

use super::until::Moment;

/// Timestamps may be out of order by this much without any clock being wrong, because leaders' clocks differ slightly
/// and because concurrent requests are timestamped before they are appended.
pub(super) const DISORDER_SECONDS_MAX: i64 = 2;

/// A place in a log at which the clock was set back or forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClockStep {
    /// The first entry that was timestamped after the step.
    pub(super) index: u64,
    pub(super) from: Moment,
    pub(super) to: Moment,
}

impl ClockStep {
    /// Returns the step at entry `index`, if its timestamp `to` is well before the preceding timestamp `from`.
    pub(super) fn between(index: u64, from: Moment, to: Moment) -> Option<Self> {
        (to.plus_seconds(DISORDER_SECONDS_MAX) < from).then_some(Self { index, from, to })
    }

    /// Returns the step at entry `index`, if the clock was set forward past `target` between the timestamp `last` and
    /// that entry's timestamp `next`. The clock then never showed `target`, so the log cannot tell where it lies.
    ///
    /// A gap between the two wall-clock times proves nothing, because the group may have been unavailable. It must
    /// exceed the time that has passed on the leader's monotonic clock, which is known only within one term.
    pub(super) fn skipping(
        target: Moment,
        last: Timestamp,
        index: u64,
        next: Timestamp,
    ) -> Option<Self> {
        let elapsed = next.monotonic.saturating_sub(last.monotonic);
        let from = Moment(last.wall.saturating_add(elapsed));
        let to = Moment(next.wall);
        let is_step = last.term == next.term && from.plus_seconds(DISORDER_SECONDS_MAX) < to;
        (is_step && (from..to).contains(&target)).then_some(Self { index, from, to })
    }
}

impl fmt::Display for ClockStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.to < self.from { "back" } else { "forward" };
        write!(f, "set {direction} from {} to {} at entry {}", self.from, self.to, self.index)
    }
}

/// Returns a step that casts doubt on a restore to `target`. `later` has the index and the timestamp of each entry that
/// the restore would leave out.
///
/// If any step goes back to `target` or earlier, the last such step is returned, since the log passes `target` again
/// after it.
pub(super) fn step_affecting(
    target: Moment,
    mut later: impl Iterator<Item = (u64, Moment)>,
) -> Option<ClockStep> {
    let (_, first_omitted) = later.next()?;
    let mut latest = first_omitted;
    let mut longest_jump: i64 = 0;
    let mut found: Option<ClockStep> = None;

    for (index, time) in later {
        let Some(step) = ClockStep::between(index, latest, time) else {
            longest_jump = longest_jump.max(time.0.saturating_sub(latest.0));
            latest = latest.max(time);
            continue;
        };

        let size = latest.0.saturating_sub(time.0);
        // If the step only undoes a forward jump among the omitted entries, the clock went wrong after the target.
        let undoes_jump = Moment(longest_jump).plus_seconds(DISORDER_SECONDS_MAX).0 >= size;
        let may_precede_target = first_omitted.0.saturating_sub(size) <= target.0;
        if time <= target {
            found = Some(step);
        } else if time < first_omitted || (may_precede_target && !undoes_jump) {
            found = found.or(Some(step));
        }
        latest = time;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The position in `seconds` of the step that affects a restore to second 100.
    fn step_in(seconds: &[u64]) -> Option<u64> {
        let later = (0..).zip(seconds.iter().copied().map(Moment::from_seconds));
        step_affecting(Moment::from_seconds(100), later).map(|step| step.index)
    }

    #[test]
    fn slightly_unordered_timestamps_are_not_a_step() {
        assert_eq!(step_in(&[101, 100, 102, 101, 500]), None);
    }

    #[test]
    fn the_last_step_to_before_the_target_is_found() {
        assert_eq!(step_in(&[7290, 7291, 92, 93, 7294, 95, 101]), Some(5));
    }

    #[test]
    fn a_target_at_which_the_clock_was_ahead_is_in_doubt() {
        assert_eq!(step_in(&[7290, 7310, 111]), Some(2));
        assert_eq!(step_in(&[101, 110, 120, 130, 140, 150, 160, 130]), Some(7));
    }

    #[test]
    fn a_clock_that_went_wrong_after_the_target_does_not_matter() {
        assert_eq!(step_in(&[101, 102, 7303, 7304, 105]), None);
    }
}
