//! The replicated state machine of a job, to which each coordinator applies the job's log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use oarlock_raft::{EntryId, RestoreError, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use oarlock_sync::threads::{LossHandler, LostThread, ThreadSupervisor};
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};

use super::rules::{Event, Job, Millis, Order, Plan, TaskId};
use super::summary::Counters;

/// An entry of a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Begins the job. Has no effect if the job has begun already.
    Begin(Plan),
    /// Applies all events since the previous entry to the job.
    Step {
        /// The time by the clock of the leading coordinator.
        now: Millis,
        /// The events, in the order of their arrival.
        events: Vec<Event>,
    },
    /// Like `Step`, but also records the counters and record counts of the attempts that the events report as done.
    StepWithTotals {
        /// As in `Step`.
        now: Millis,
        /// As in `Step`.
        events: Vec<Event>,
        /// One for each attempt that is done.
        totals: Vec<AttemptTotals>,
    },
    /// Gives the job a new plan and resets its failure counts. Its finished map tasks stay
    /// finished. Begins the job if it has not begun.
    Restart {
        /// The new plan.
        plan: Plan,
        /// Whether the finished reduce tasks stay finished too.
        keeps_reduces: bool,
    },
}

/// The numbers from the summary of a finished attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptTotals {
    pub(super) task: TaskId,
    pub(super) attempt: u32,
    pub(super) records: u64,
    pub(super) counters: Counters,
}

/// The snapshot format for a job whose attempts have reported counters or record counts (`AttemptTotals`). Any other
/// job is stored as a plain `Option<Job>`.
#[derive(Serialize, Deserialize)]
struct SnapshotWithTotals {
    job: Option<Job>,
    totals: Vec<AttemptTotals>,
}

impl Wire for SnapshotWithTotals {
    const SCHEMA: u8 = 2;
}

impl Wire for Command {
    const MAX_BYTES: usize = 8 << 20;
}

/// A handle on the state of a job at one coordinator. All clones share the same state.
#[derive(Clone, Default)]
pub struct JobState(Arc<Shared>);

#[derive(Default)]
struct Shared {
    applied: Mutex<Applied>,
    changed: Condvar,
}

impl Shared {
    fn stop(&self, reason: String) {
        self.applied.lock().stopped.get_or_insert(reason);
        self.changed.notify_all();
    }
}

impl LossHandler for Shared {
    fn on_loss(&self, lost: &LostThread) {
        self.stop(lost.to_string());
    }
}

/// The result of all entries that were applied so far.
#[derive(Default)]
struct Applied {
    /// `None` until the job has begun.
    job: Option<Job>,
    /// The reason why this coordinator has stopped, if it has.
    stopped: Option<String>,
    /// The totals of finished attempts, by task and attempt.
    totals: BTreeMap<(TaskId, u32), AttemptTotals>,
    /// The reasons of failed attempts, for the timeline. A snapshot leaves them out.
    failures: BTreeMap<(TaskId, u32), String>,
}

impl Applied {
    fn step(&mut self, now: Millis, events: Vec<Event>) -> Vec<Order> {
        let Some(job) = &mut self.job else { return Vec::new() };
        let mut orders = Vec::new();
        for event in events {
            if let Event::Failed(_, task, attempt, reason) = &event {
                self.failures.insert((*task, *attempt), reason.clone());
            }
            orders.push(job.step(event, now));
        }
        orders
    }

    fn add_totals(&mut self, totals: Vec<AttemptTotals>) {
        self.totals
            .extend(totals.into_iter().map(|totals| ((totals.task, totals.attempt), totals)));
    }

    fn restart(&mut self, plan: Plan, keeps_reduces: bool) {
        match &mut self.job {
            Some(job) if job.has_shape_of(&plan) => job.restart(plan, keeps_reduces),
            _ => {
                *self = Self {
                    job: Some(Job::new(plan)),
                    stopped: self.stopped.take(),
                    ..Self::default()
                }
            }
        }
    }

    /// Iterates over all tasks. Each comes with the counters and record count of the attempt that finished it, or
    /// `None` if the task is unfinished or reported none.
    fn totals_of_tasks(&self) -> impl Iterator<Item = (TaskId, Option<&AttemptTotals>)> {
        let tasks = self.job.iter().flat_map(Job::tasks);
        tasks
            .map(|(id, task)| (id, task.done().and_then(|attempt| self.totals.get(&(id, attempt)))))
    }
}

impl JobState {
    /// Calls `f` with the job, or with `None` if the job has not begun.
    ///
    /// `f` should be quick, because no entry is applied while it runs.
    pub fn look<R>(&self, f: impl FnOnce(Option<&Job>) -> R) -> R {
        f(self.0.applied.lock().job.as_ref())
    }

    /// Calls `f` after each change of the job, until it returns a value.
    ///
    /// Returns `None` if `deadline` passes first, or if this coordinator has
    /// [`stopped`](Self::stopped).
    pub fn wait_for<R>(
        &self,
        deadline: Option<Instant>,
        mut f: impl FnMut(&Job) -> Option<R>,
    ) -> Option<R> {
        let mut applied = self.0.applied.lock();
        let mut has_timed_out = false;
        loop {
            let found = applied.job.as_ref().and_then(&mut f);
            if found.is_some() || applied.stopped.is_some() || has_timed_out {
                return found;
            }
            match deadline {
                Some(at) => has_timed_out = self.0.changed.wait_until(&mut applied, at).timed_out(),
                None => self.0.changed.wait(&mut applied),
            }
        }
    }

    /// The reason why this coordinator has stopped, if it has; for example a failed disk.
    pub fn stopped(&self) -> Option<String> {
        self.0.applied.lock().stopped.clone()
    }

    /// The sums of the counters of all finished tasks. A task that ran several times counts once.
    pub fn counters(&self) -> Counters {
        let mut sums = Counters::default();
        for totals in self.0.applied.lock().totals_of_tasks().filter_map(|(_, totals)| totals) {
            sums.add_all(&totals.counters);
        }
        sums
    }

    /// Whether all map tasks are known to have made no record.
    pub(super) fn has_no_records(&self) -> bool {
        let applied = self.0.applied.lock();
        let mut maps = applied.totals_of_tasks().filter(|(id, _)| matches!(id, TaskId::Map(_)));
        !applied.totals.is_empty()
            && maps.all(|(_, totals)| totals.is_some_and(|totals| totals.records == 0))
    }

    /// The reasons of the failed attempts, by task and attempt.
    pub(super) fn failures(&self) -> BTreeMap<(TaskId, u32), String> {
        self.0.applied.lock().failures.clone()
    }

    /// Records that this coordinator has stopped, and wakes all waiters. The first reason is kept.
    pub(super) fn stop(&self, reason: String) {
        self.0.stop(reason);
    }

    /// Makes this coordinator [stop](Self::stop) if `supervisor` loses one of its threads.
    pub(super) fn stop_on_loss(&self, supervisor: &ThreadSupervisor) {
        supervisor.stop_on_loss(&self.0);
    }

    /// Whether the job has begun and `is_true` holds for it.
    pub(super) fn holds(&self, is_true: impl FnOnce(&Job) -> bool) -> bool {
        self.look(|job| job.is_some_and(is_true))
    }

    pub(super) fn has_begun(&self) -> bool {
        self.holds(|_| true)
    }
}

impl StateMachine for JobState {
    type Command = Command;
    /// One order for each event of the entry.
    type Output = Vec<Order>;

    fn apply(&mut self, _id: EntryId, command: Command) -> Vec<Order> {
        let mut applied = self.0.applied.lock();
        let orders = match command {
            Command::Begin(plan) => {
                applied.job.get_or_insert_with(|| Job::new(plan));
                Vec::new()
            }
            Command::Step { now, events } => applied.step(now, events),
            Command::StepWithTotals { now, events, totals } => {
                applied.add_totals(totals);
                applied.step(now, events)
            }
            Command::Restart { plan, keeps_reduces } => {
                applied.restart(plan, keeps_reduces);
                Vec::new()
            }
        };
        self.0.changed.notify_all();
        orders
    }

    fn snapshot(&self) -> Vec<u8> {
        let applied = self.0.applied.lock();
        let encoded = if applied.totals.is_empty() {
            codec::encode(&applied.job)
        } else {
            let totals = applied.totals.values().cloned().collect();
            codec::encode(&SnapshotWithTotals { job: applied.job.clone(), totals })
        };
        encoded.expect("plain data can be encoded")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let SnapshotWithTotals { job, totals } = match snapshot.first() {
            Some(&SnapshotWithTotals::SCHEMA) => codec::decode(snapshot)?,
            _ => SnapshotWithTotals { job: codec::decode(snapshot)?, totals: Vec::new() },
        };

        let mut applied = self.0.applied.lock();
        applied.job = job;
        applied.totals.clear();
        applied.add_totals(totals);
        self.0.changed.notify_all();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::job::rules::WorkerId;

    #[test]
    fn counters_count_each_task_once_and_survive_a_snapshot() {
        let state = JobState::default();
        let mut applied = state.0.applied.lock();
        applied.restart(
            Plan { maps: 1, reduces: 1, deadline: 0, failures_max: 3, fingerprint: 0 },
            true,
        );

        // Two workers finish the same task, and count 1 and 2 lines.
        let task = TaskId::Map(0);
        let workers = [0, 1].map(|slot| WorkerId { process: 1, slot });
        applied.step(0, workers.map(Event::Asks).into());
        for (attempt, worker) in (0..).zip(workers) {
            let mut counters = Counters::default();
            counters.add("input", "lines", i64::from(attempt) + 1);
            applied.add_totals(vec![AttemptTotals { task, attempt, records: 1, counters }]);
            applied.step(0, vec![Event::Done(worker, task, attempt)]);
        }
        drop(applied);

        let mut restored = JobState::default();
        restored.restore(&state.snapshot()).unwrap();
        assert_eq!(restored.counters().iter().collect::<Vec<_>>(), [("input", "lines", 1)]);
    }

    #[test]
    fn stopping_the_coordinator_ends_the_wait_for_the_job() {
        let state = JobState::default();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| state.wait_for(None, |job| job.end().cloned()));
            state.stop("the disk has failed".to_owned());
            assert_eq!(waiter.join().unwrap(), None);
        });
        assert_eq!(state.stopped().as_deref(), Some("the disk has failed"));
    }
}
