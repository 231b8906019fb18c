//! The order of the runs. They go in rounds, so every test runs once before any runs twice. Within
//! a round the longest tests start first, so that no long test is left running alone at the end.

use std::time::Duration;

use parking_lot::Mutex;

/// Runs still to be started.
pub(crate) struct Schedule(Mutex<State>);

struct State {
    /// How long each case is expected to take.
    expected: Vec<Duration>,
    /// The current round, from 1.
    round: u32,
    rounds: u32,
    /// The cases that have not yet started in this round, sorted so that the longest case is last.
    left: Vec<usize>,
    closed: bool,
}

/// One run to be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScheduledRun {
    /// The index of the run's case.
    pub(crate) case: usize,
    /// The run's round, from 1.
    pub(crate) round: u32,
}

impl Schedule {
    /// A schedule of `rounds` runs of each case. `expected` estimates how long each case takes.
    pub(crate) fn new(expected: Vec<Duration>, rounds: u32) -> Self {
        Self(Mutex::new(State { expected, round: 0, rounds, left: Vec::new(), closed: false }))
    }

    /// Takes the next run. `None` if all have been taken, or the schedule is closed.
    pub(crate) fn next(&self) -> Option<ScheduledRun> {
        let mut state = self.0.lock();
        if state.closed {
            return None;
        }
        if state.left.is_empty() {
            if state.round == state.rounds {
                return None;
            }
            state.round += 1;
            let mut cases: Vec<usize> = (0..state.expected.len()).collect();
            cases.sort_by_key(|&case| state.expected[case]);
            state.left = cases;
        }
        let case = state.left.pop()?;
        Some(ScheduledRun { case, round: state.round })
    }

    /// Takes the duration of a finished run as the estimate for `case` in later rounds.
    pub(crate) fn took(&self, case: usize, time: Duration) {
        self.0.lock().expected[case] = time;
    }

    /// Closes the schedule, so that no further run starts.
    pub(crate) fn close(&self) {
        self.0.lock().closed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(all: &[u64]) -> Vec<Duration> {
        all.iter().copied().map(Duration::from_secs).collect()
    }

    fn next(schedule: &Schedule) -> Option<(usize, u32)> {
        schedule.next().map(|next| (next.case, next.round))
    }

    #[test]
    fn rounds_interleave_and_the_longest_goes_first() {
        let schedule = Schedule::new(seconds(&[2, 30, 5]), 2);
        let order: Vec<_> = std::iter::from_fn(|| next(&schedule)).collect();
        assert_eq!(order, [(1, 1), (2, 1), (0, 1), (1, 2), (2, 2), (0, 2)]);
    }

    #[test]
    fn a_measured_duration_changes_the_order_from_the_next_round_on() {
        let schedule = Schedule::new(seconds(&[1, 2]), 2);
        assert_eq!(next(&schedule), Some((1, 1)));
        schedule.took(0, Duration::from_secs(9));
        assert_eq!(next(&schedule), Some((0, 1)));
        assert_eq!(next(&schedule), Some((0, 2)));
    }

    #[test]
    fn a_closed_schedule_yields_no_runs() {
        let schedule = Schedule::new(seconds(&[1]), 2);
        assert!(schedule.next().is_some());
        schedule.close();
        assert_eq!(schedule.next(), None);
    }

    #[test]
    fn a_schedule_without_cases_yields_no_runs() {
        assert_eq!(Schedule::new(Vec::new(), 3).next(), None);
    }
}
