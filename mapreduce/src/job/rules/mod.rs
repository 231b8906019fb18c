//! The coordinator's decisions: which worker gets which task, which tasks run again, and when the
//! job is over.
//!
//! This module is a deterministic state machine, with no clock, lock or I/O. The current time is passed in with each
//! event, so the same events lead to the same state at every coordinator.
//!
//! - A worker runs one task at a time. If it asks for a task while it should be running one, the
//!   assignment was lost, and is sent again.
//! - Reduce tasks begin once all map tasks are done.
//! - When no task is waiting for a worker, an idle worker starts a *backup attempt* (speculative
//!   execution) of a slow task. A task is slow once it has run for both [`Plan::deadline`] and
//!   twice the mean duration of the finished tasks in its phase. The first attempt to finish wins.
//! - When a process disconnects, its running attempts are marked as lost at once. Its finished
//!   tasks stay finished until one of its files cannot be fetched. Then all of those tasks whose
//!   output is still needed run again.
//! - The job fails when one task has failed [`Plan::failures_max`] times. The loss of a worker does
//!   not count as a failure.

mod events;
mod task;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

pub use events::{End, Event, Order};
pub use task::{Attempt, AttemptState, Millis, Task, TaskId, WorkerId};

/// A task is slow once it has run this many times the mean duration of the finished tasks in its
/// phase.
const SLOW_TASK_FACTOR: u64 = 2;

/// The size of a job, and its limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The number of map tasks.
    pub maps: u32,
    /// The number of reduce tasks.
    pub reduces: u32,
    /// A task runs for at least this long before an idle worker starts a backup attempt.
    pub deadline: Millis,
    /// The job fails when one task has failed this often.
    pub failures_max: u32,
    /// A checksum of the job's input and program. All its coordinators must have the same.
    pub fingerprint: u64,
}

/// A process with workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The host name of its machine.
    pub name: String,
    /// The address at which it serves its files. `None` if they are in the job's folder.
    pub address: Option<String>,
    /// Whether it has disconnected and not come back.
    pub is_gone: bool,
}

/// The state of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    plan: Plan,
    maps: Vec<Task>,
    reduces: Vec<Task>,
    processes: BTreeMap<u64, Process>,
    now: Millis,
    end: Option<End>,
}

impl Wire for Job {}

impl Job {
    /// A job in which no task has begun.
    pub fn new(plan: Plan) -> Self {
        let maps = vec![Task::default(); plan.maps as usize];
        let reduces = vec![Task::default(); plan.reduces as usize];
        Self { plan, maps, reduces, processes: BTreeMap::new(), now: 0, end: None }
    }

    /// The job's size and limits.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The map tasks.
    pub fn maps(&self) -> &[Task] {
        &self.maps
    }

    /// The reduce tasks.
    pub fn reduces(&self) -> &[Task] {
        &self.reduces
    }

    /// All tasks: the map tasks, then the reduce tasks.
    pub fn tasks(&self) -> impl Iterator<Item = (TaskId, &Task)> {
        let maps = (0..).map(TaskId::Map).zip(&self.maps);
        let reduces = (0..).map(TaskId::Reduce).zip(&self.reduces);
        maps.chain(reduces)
    }

    /// Every process that has ever joined, by its id.
    pub fn processes(&self) -> &BTreeMap<u64, Process> {
        &self.processes
    }

    /// The time of the last event.
    pub fn now(&self) -> Millis {
        self.now
    }

    /// How the job has ended, if it has.
    pub fn end(&self) -> Option<&End> {
        self.end.as_ref()
    }

    /// Whether all tasks are done, and only the output remains to be collected.
    pub fn is_worked_off(&self) -> bool {
        self.end.is_none() && all_done(&self.reduces)
    }

    /// Whether one more failure of this task ends the job.
    pub fn is_last_try(&self, id: TaskId) -> bool {
        self.task(id).is_some_and(|task| task.failures() + 1 >= self.plan.failures_max as usize)
    }

    /// Whether `worker` has been assigned an attempt and has not reported on it.
    pub fn is_busy(&self, worker: WorkerId) -> bool {
        self.running_attempt_of(worker).is_some()
    }

    /// How many idle workers would get a task if they asked at the time `now`.
    ///
    /// Once the job has ended, this is `usize::MAX`, because every worker that asks gets an immediate reply that tells
    /// it to exit.
    pub fn startable(&self, now: Millis) -> usize {
        if self.end.is_some() {
            return usize::MAX;
        }
        let backup_after = self.backup_after();
        let is_slow =
            |task: &Task| task.running_since().is_some_and(|since| since + backup_after <= now);
        self.phase().iter().filter(|task| task.is_idle() || is_slow(task)).count()
    }

    /// The earliest time at which a running task is due for a backup attempt.
    pub fn next_due(&self) -> Option<Millis> {
        self.next_backup().map(|(due, _)| due)
    }

    /// Applies one event, and returns the order for the worker that the event came from.
    pub fn step(&mut self, event: Event, now: Millis) -> Order {
        // The clock of a new leader may be behind that of the previous one.
        self.now = self.now.max(now);

        match event {
            Event::Joined { process, name, address } => {
                self.processes.insert(process, Process { name, address, is_gone: false });
            }
            Event::Asks(worker) => return self.assign(worker),
            Event::Done(worker, task, attempt) => {
                self.end_attempt(worker, task, attempt, AttemptState::Done);
            }
            Event::Failed(worker, task, attempt, reason) => {
                self.fail_attempt(worker, task, attempt, reason);
            }
            Event::Missed(worker, task, attempt, process) => {
                self.fail_fetch(worker, task, attempt, process);
            }
            Event::Gone(process) => self.disconnect(process),
            Event::OutputMissed(process) => self.lose_files(process),
            Event::OutputFailed(task, reason) => {
                self.end.get_or_insert(End::Failed { task, reason });
            }
            Event::Collected { by } => {
                if self.is_worked_off() {
                    self.end = Some(End::Done { by });
                }
            }
        }
        Order::Wait
    }

    /// Whether `plan` has as many map and reduce tasks as this job.
    pub(super) fn has_shape_of(&self, plan: &Plan) -> bool {
        self.plan.maps == plan.maps && self.plan.reduces == plan.reduces
    }

    /// Restarts the job with a new `plan`, and forgets all earlier failures. `plan` must have the same numbers of map
    /// and reduce tasks as the old one.
    ///
    /// Finished map tasks stay finished. Finished reduce tasks stay finished only if `keeps_reduces` is set and `plan`
    /// has the same fingerprint (the checksum of input and program) as before.
    pub(super) fn restart(&mut self, plan: Plan, keeps_reduces: bool) {
        let keeps_reduces = keeps_reduces && plan.fingerprint == self.plan.fingerprint;
        self.plan = plan;
        self.end.take_if(|end| !keeps_reduces || matches!(end, End::Failed { .. }));

        for task in &mut self.maps {
            task.forget_attempts(self.now, true);
        }
        for task in &mut self.reduces {
            task.forget_attempts(self.now, keeps_reduces);
        }
        // Mark all processes as disconnected. A process counts as connected again once one of its workers asks for a
        // task.
        for process in self.processes.values_mut() {
            process.is_gone = true;
        }
    }

    /// The host name of the machine that `process` runs on.
    pub(super) fn machine_of(&self, process: u64) -> &str {
        self.processes.get(&process).map_or("?", |process| &process.name)
    }

    /// The address at which `process` serves its files. `None` if they are in the job's folder.
    pub(super) fn address_of(&self, process: u64) -> Option<&str> {
        self.processes.get(&process)?.address.as_deref()
    }

    /// Whether `process` has joined, and has not disconnected since.
    pub(super) fn is_connected(&self, process: u64) -> bool {
        self.processes.get(&process).is_some_and(|process| !process.is_gone)
    }

    fn task(&self, id: TaskId) -> Option<&Task> {
        match id {
            TaskId::Map(number) => self.maps.get(number as usize),
            TaskId::Reduce(number) => self.reduces.get(number as usize),
        }
    }

    fn task_mut(&mut self, id: TaskId) -> Option<&mut Task> {
        match id {
            TaskId::Map(number) => self.maps.get_mut(number as usize),
            TaskId::Reduce(number) => self.reduces.get_mut(number as usize),
        }
    }

    /// Whether the job is in its map phase. A job goes back to that phase if the output of a map task is lost while a
    /// reduce task still needs it.
    fn is_mapping(&self) -> bool {
        !all_done(&self.reduces) && !all_done(&self.maps)
    }

    /// The tasks of the current phase.
    fn phase(&self) -> &[Task] {
        if self.is_mapping() { &self.maps } else { &self.reduces }
    }

    fn running_attempt_of(&self, worker: WorkerId) -> Option<(TaskId, u32)> {
        self.tasks().find_map(|(id, task)| Some((id, task.running_at(worker)?)))
    }

    /// How long a task of the current phase may run before it counts as slow, and a second worker may start it too (a
    /// backup attempt).
    fn backup_after(&self) -> Millis {
        let durations = || self.phase().iter().filter_map(Task::duration);
        let total: Millis = durations().sum();
        let finished = durations().count().max(1) as u64;
        self.plan.deadline.max(SLOW_TASK_FACTOR * total / finished)
    }

    /// When the next backup attempt is due, and the index of its task in the current phase.
    fn next_backup(&self) -> Option<(Millis, usize)> {
        let tasks = self.phase().iter().enumerate();
        let running = tasks.filter_map(|(index, task)| Some((task.running_since()?, index)));
        running.min().map(|(since, index)| (since + self.backup_after(), index))
    }

    /// Chooses a task for `worker`: the one it should be running, an idle one, or a slow one.
    fn assign(&mut self, worker: WorkerId) -> Order {
        if let Some(end) = &self.end {
            return Order::Leave(end.clone());
        }
        let now = self.now;
        if let Some(process) = self.processes.get_mut(&worker.process) {
            process.is_gone = false;
        }

        if let Some((id, attempt)) = self.running_attempt_of(worker) {
            let task = self.task_mut(id).expect("the attempt belongs to a task");
            task.attempts[attempt as usize].began = now;
            return Order::Do(id, attempt);
        }

        let idle = self.phase().iter().position(Task::is_idle);
        let slow = || self.next_backup().filter(|&(due, _)| due <= now).map(|(_, index)| index);
        let Some(index) = idle.or_else(slow) else { return Order::Wait };

        if self.is_mapping() {
            Order::Do(TaskId::Map(index as u32), self.maps[index].begin(worker, now))
        } else {
            Order::Do(TaskId::Reduce(index as u32), self.reduces[index].begin(worker, now))
        }
    }

    /// Records that `attempt` of the task `id` has ended in `state`. The report is ignored if the attempt was not
    /// assigned to `worker`. Returns the task, or `None` if there is no such attempt.
    fn end_attempt(
        &mut self,
        worker: WorkerId,
        id: TaskId,
        attempt: u32,
        state: AttemptState,
    ) -> Option<&Task> {
        let now = self.now;
        let task = self.task_mut(id)?;
        if task.attempts.get(attempt as usize)?.worker == worker {
            task.end(attempt, state, now);
        }
        Some(task)
    }

    /// Records a failure, and ends the job if the task has now failed too often.
    fn fail_attempt(&mut self, worker: WorkerId, id: TaskId, attempt: u32, reason: String) {
        let failures_max = self.plan.failures_max as usize;
        let task = self.end_attempt(worker, id, attempt, AttemptState::Failed);
        if task.is_some_and(|task| !task.is_done() && task.failures() >= failures_max) {
            self.end.get_or_insert(End::Failed { task: id, reason });
        }
    }

    /// Records that `worker` could not fetch files from `process`.
    ///
    /// The tasks whose files `process` had are run again. If `process` is still connected to the coordinator, the cause
    /// is presumably that the two workers cannot reach each other. Rerunning the tasks could then repeat forever, so in
    /// that case the attempt also counts towards the task's failure limit.
    fn fail_fetch(&mut self, worker: WorkerId, id: TaskId, attempt: u32, process: u64) {
        if self.is_connected(process) {
            let reason = format!(
                "the worker on {} cannot fetch files from the one on {} ({}): let workers reach \
                 each other's ports",
                self.machine_of(worker.process),
                self.machine_of(process),
                self.address_of(process).unwrap_or("the job's folder"),
            );
            self.fail_attempt(worker, id, attempt, reason);
        } else {
            self.end_attempt(worker, id, attempt, AttemptState::Lost);
        }
        self.lose_files(process);
    }

    /// Marks the running attempts of a disconnected process as lost.
    fn disconnect(&mut self, process: u64) {
        for task in self.maps.iter_mut().chain(&mut self.reduces) {
            task.give_up(process, self.now);
        }
        if let Some(process) = self.processes.get_mut(&process) {
            process.is_gone = true;
        }
    }

    /// Schedules the tasks that `process` has finished to run again, if their output is still
    /// needed.
    fn lose_files(&mut self, process: u64) {
        for task in &mut self.reduces {
            task.lose_files(process);
        }
        if !all_done(&self.reduces) {
            for task in &mut self.maps {
                task.lose_files(process);
            }
        }
    }
}

fn all_done(tasks: &[Task]) -> bool {
    tasks.iter().all(Task::is_done)
}
