//! Warns of the places in a log at which a wrong clock may hide missing writes, but at which a healthy cluster would
//! have written exactly the same log.
//!
//! Only the operator knows whether the cluster was down, or whether a clock was right before or after it was set. So
//! the restore succeeds, states both timestamps, and says what to do in the other case. The cases in which the log
//! proves that the target time is ambiguous are in `clock_steps`, and fail the restore.

use oarlock_kvserver::Timestamp;
use oarlock_kvserver::sharding::Maintenance;
use oarlock_shards::GroupId;
use oarlock_storage::Entry;

use super::clock_steps::{ClockStep, DISORDER_SECONDS_MAX};
use super::until::Moment;

/// The longest gap in the timestamps that an ordinary change of leader leaves. It is also the tolerance within which
/// two groups' logs are taken to show the same step of the clock.
const ELECTION_SECONDS_MAX: i64 = 10;

/// A place in a log at which the timestamps advance by more than the time that is known to have passed.
#[derive(Clone, Copy, Debug)]
struct Jump {
    step: ClockStep,
    /// Whether the term changes here. Two leaders' monotonic clocks cannot be compared, so this may be an outage.
    may_be_outage: bool,
}

/// The jumps in one log up to a target time, except those that a step back has undone.
#[derive(Debug, Default)]
pub(super) struct Jumps {
    found: Vec<Jump>,
    last_timestamp: Option<Timestamp>,
}

impl Jumps {
    /// Compares the timestamp `next` of `entry` with the previous one.
    pub(super) fn observe(&mut self, target: Moment, entry: &Entry, next: Timestamp) {
        // A request that is logged in pieces does not count, because it is timestamped long before its last piece.
        if Maintenance::is_in(&entry.data) {
            return;
        }
        let Some(last) = self.last_timestamp.replace(next) else { return };

        let index = entry.id.index;
        let may_be_outage = last.term != next.term;
        let elapsed = if may_be_outage { 0 } else { next.monotonic.saturating_sub(last.monotonic) };
        let from = Moment(last.wall.saturating_add(elapsed));
        let to = Moment(next.wall);

        if to.plus_seconds(DISORDER_SECONDS_MAX) < from {
            let size = from.0.saturating_sub(to.0);
            self.found.pop_if(|jump| {
                let corrected = Moment(jump.step.to.0.saturating_sub(size));
                corrected <= jump.step.from.plus_seconds(DISORDER_SECONDS_MAX)
            });
            return;
        }

        // Without this allowance, every election since the backup would cause a warning.
        let is_earlier_election = may_be_outage && to <= target;
        let seconds_max =
            if is_earlier_election { ELECTION_SECONDS_MAX } else { DISORDER_SECONDS_MAX };
        if from <= target && from.plus_seconds(seconds_max) < to {
            self.found.push(Jump { step: ClockStep { index, from, to }, may_be_outage });
        }
    }
}

/// Returns a warning for each jump in the `logs` of a restore to `target`. A jump that shows in several groups is
/// reported once.
pub(super) fn describe_jumps<'a>(
    target: Moment,
    logs: impl Iterator<Item = (GroupId, &'a Jumps)>,
) -> Vec<String> {
    let mut reported: Vec<ClockStep> = Vec::new();
    let mut warnings = Vec::new();
    for (group, jumps) in logs {
        let earlier_groups = reported.len();
        for &Jump { step, may_be_outage } in &jumps.found {
            let ClockStep { index, from, to } = step;
            if reported[..earlier_groups].iter().any(|it| it.from < to && from < it.to) {
                continue;
            }
            reported.push(step);

            let question = if may_be_outage {
                "The leader changed there, so the log cannot tell whether the group was down for that time, or its clock \
                 was set forward"
            } else {
                "The clock was set forward there, and the log cannot tell whether that corrected it or made it wrong"
            };
            let shifted = Moment(target.0.saturating_add(to.0.saturating_sub(from.0)));
            warnings.push(format!(
                "the timestamps of {group} jump from {from} to {to} at entry {index}. {question}. If the clock was \
                 ahead after the jump, writes from before {target} are missing; restore again with `--until {shifted}`"
            ));
        }
    }
    warnings
}

/// The end of one group's archived log.
pub(super) struct LogEnd {
    pub(super) group: GroupId,
    pub(super) time: Moment,
    /// The last place after the backup at which the clock was set back.
    pub(super) step_back: Option<ClockStep>,
}

/// Returns a warning for each log that may have been truncated before the clock was set back.
///
/// A restore detects a truncated log in a directory by comparing the times at which the logs end. After a step back,
/// the complete logs pass the same times again, so they can end at about the time at which a truncated one does. The
/// truncated log then lacks the step. But so does the complete log of a group whose nodes' clocks were never wrong.
pub(super) fn describe_ends_before_step(ends: &[LogEnd]) -> Vec<String> {
    let describe = |end: &LogEnd| {
        let has_step = |step: &ClockStep| {
            end.step_back.is_some_and(|own| {
                let (earlier, later) = (own.from.min(step.from), own.from.max(step.from));
                later <= earlier.plus_seconds(ELECTION_SECONDS_MAX)
            })
        };
        let mut steps = ends.iter().filter_map(|it| Some((it.group, it.step_back?)));
        let (other, step) = steps.find(|(_, step)| {
            !has_step(step) && end.time <= step.from.plus_seconds(DISORDER_SECONDS_MAX)
        })?;
        Some(format!(
            "the clock of {other} was {step}, but the log of {} ends at {} without that step. Either its clock was not \
             set, or the end of its log is missing. To rule out missing writes, restore again with `--with DIR`, where \
             DIR is a copy of another machine's --backup-dir or a node's data directory",
            end.group, end.time
        ))
    };
    ends.iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_ends_before_another_groups_step_back_is_reported() {
        let at = Moment::from_seconds;
        let step_from = |seconds| ClockStep::between(50, at(seconds), at(seconds - 8));
        let warnings = |seconds, step_back| {
            describe_ends_before_step(&[
                LogEnd { group: GroupId(1), time: at(104), step_back: step_from(100) },
                LogEnd { group: GroupId(2), time: at(seconds), step_back },
            ])
        };

        let [warning] = &warnings(95, None)[..] else { panic!("expected one warning") };
        for words in [format!("from {} to {}", at(100), at(92)), format!("ends at {}", at(95))] {
            assert!(warning.contains(&words), "{warning}");
        }
        assert!(warnings(95, step_from(101)).is_empty(), "the log has the step");
        assert!(warnings(104, None).is_empty(), "the log continues beyond the step");
    }
}
