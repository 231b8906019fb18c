//! One task of a job, and the attempts that workers have made at it.

use serde::{Deserialize, Serialize};

/// Milliseconds since 1970, by the clock of the leading coordinator.
pub type Millis = u64;

/// A worker: a thread that runs one task at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WorkerId {
    /// The id of the worker's process. A separate worker process chooses a random id. Workers inside a coordinator's
    /// process use that coordinator's id, which stays the same across restarts.
    pub process: u64,
    /// The number of the thread within its process.
    pub slot: u32,
}

/// A task of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskId {
    /// Reads one split of the input, and writes a file for each reduce task.
    Map(u32),
    /// Reads one file of each map task, and writes one file of the output.
    Reduce(u32),
}

impl std::fmt::Display for TaskId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Map(number) => write!(f, "map {number}"),
            Self::Reduce(number) => write!(f, "reduce {number}"),
        }
    }
}

/// The state of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptState {
    /// The worker is running it, as far as the coordinator knows.
    Running,
    /// It finished first, so its files are the task's result.
    Done,
    /// The user's code failed.
    Failed,
    /// Its worker is gone, or its output files or input files are lost.
    Lost,
    /// It ended after another attempt had finished the task.
    Late,
}

/// One attempt at a task. Its number is its index in [`Task::attempts`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The worker that makes the attempt.
    pub worker: WorkerId,
    /// When the coordinator assigned it.
    pub began: Millis,
    /// When the coordinator learned that it had ended.
    pub ended: Option<Millis>,
    /// Its state.
    pub outcome: AttemptState,
}

/// A task with all its attempts. At most one of them is [`AttemptState::Done`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// The attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

impl Task {
    /// The number of the attempt that has finished the task, if one has.
    pub fn done(&self) -> Option<u32> {
        self.attempts_in(AttemptState::Done).map(|(number, _)| number).next()
    }

    /// The number of the attempt that has finished the task, and the process that has its files.
    pub(in crate::job) fn winner(&self) -> Option<(u32, u64)> {
        let (number, attempt) = self.attempts_in(AttemptState::Done).next()?;
        Some((number, attempt.worker.process))
    }

    pub(super) fn is_done(&self) -> bool {
        self.done().is_some()
    }

    /// Whether the task needs a worker: it is not done, and no attempt is running.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_done() && self.attempts_in(AttemptState::Running).next().is_none()
    }

    /// When the newest running attempt began. `None` if the task is idle or done.
    pub(super) fn running_since(&self) -> Option<Millis> {
        let running = self.attempts_in(AttemptState::Running);
        running.map(|(_, attempt)| attempt.began).max().filter(|_| !self.is_done())
    }

    /// The number of the attempt that `worker` is running.
    pub(super) fn running_at(&self, worker: WorkerId) -> Option<u32> {
        let mut running = self.attempts_in(AttemptState::Running);
        running.find(|(_, attempt)| attempt.worker == worker).map(|(number, _)| number)
    }

    pub(super) fn failures(&self) -> usize {
        self.attempts_in(AttemptState::Failed).count()
    }

    /// The duration of the attempt that finished the task.
    pub(super) fn duration(&self) -> Option<Millis> {
        let (_, attempt) = self.attempts_in(AttemptState::Done).next()?;
        Some(attempt.ended?.saturating_sub(attempt.began))
    }

    /// Begins an attempt, and returns its number.
    pub(super) fn begin(&mut self, worker: WorkerId, now: Millis) -> u32 {
        let number = self.attempts.len() as u32;
        let attempt = Attempt { worker, began: now, ended: None, outcome: AttemptState::Running };
        self.attempts.push(attempt);
        number
    }

    /// Records how attempt `number` has ended.
    ///
    /// If another attempt has already finished the task, this attempt is only marked as late. An attempt that was
    /// marked as lost can still finish the task, if it reports success before any other attempt does.
    pub(super) fn end(&mut self, number: u32, state: AttemptState, now: Millis) {
        let is_done = self.is_done();
        let Some(attempt) = self.attempts.get_mut(number as usize) else { return };
        if matches!(attempt.outcome, AttemptState::Running | AttemptState::Lost) {
            attempt.outcome = if is_done { AttemptState::Late } else { state };
            attempt.ended = Some(now);
        }
    }

    /// Marks the running attempts of `process` as lost.
    pub(super) fn give_up(&mut self, process: u64, now: Millis) {
        for attempt in &mut self.attempts {
            if attempt.worker.process == process && attempt.outcome == AttemptState::Running {
                attempt.outcome = AttemptState::Lost;
                attempt.ended = Some(now);
            }
        }
    }

    /// Makes the task unfinished again, if `process` had its files.
    pub(super) fn lose_files(&mut self, process: u64) {
        for attempt in &mut self.attempts {
            if attempt.worker.process == process && attempt.outcome == AttemptState::Done {
                attempt.outcome = AttemptState::Lost;
            }
        }
    }

    /// Marks all attempts as lost, except the one that finished the task if `keeps_result` is set.
    ///
    /// The attempts stay in the list. An attempt's index is part of its file names, so a new attempt must not reuse the
    /// index of an old one.
    pub(super) fn forget_attempts(&mut self, now: Millis, keeps_result: bool) {
        for attempt in &mut self.attempts {
            if !(keeps_result && attempt.outcome == AttemptState::Done) {
                attempt.outcome = AttemptState::Lost;
                attempt.ended.get_or_insert(now);
            }
        }
    }

    /// The attempts in `state`, each with its number.
    fn attempts_in(&self, state: AttemptState) -> impl Iterator<Item = (u32, &Attempt)> {
        (0..).zip(&self.attempts).filter(move |(_, attempt)| attempt.outcome == state)
    }
}
