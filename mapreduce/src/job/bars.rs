//! Turns the attempts of a job into the bars of a timeline.

use super::rules::{Attempt, AttemptState, Job, TaskId};
use crate::timeline::{Bar, Colour};

/// A row shows a process's number modulo this: enough to tell the processes of a machine apart.
const SHOWN_PROCESS_NUMBERS: u64 = 10_000;

/// Returns one bar for each attempt, in the row of the worker that made it.
pub fn bars(job: &Job) -> Vec<Bar> {
    let mut bars = Vec::new();
    for (id, task) in job.tasks() {
        bars.extend(task.attempts.iter().map(|attempt| bar(job, id, attempt)));
    }
    bars
}

fn bar(job: &Job, task: TaskId, attempt: &Attempt) -> Bar {
    let machine = job.machine_of(attempt.worker.process);
    let process = attempt.worker.process % SHOWN_PROCESS_NUMBERS;
    let thread = attempt.worker.slot + 1;

    let colour = match (attempt.outcome, task) {
        (AttemptState::Done, TaskId::Map(_)) => Colour::Map,
        (AttemptState::Done, TaskId::Reduce(_)) => Colour::Reduce,
        (AttemptState::Failed, _) => Colour::Failed,
        (AttemptState::Running | AttemptState::Lost | AttemptState::Late, _) => Colour::Wasted,
    };

    Bar {
        row: format!("{machine} {process}.{thread}"),
        label: task.to_string(),
        begin: attempt.began,
        end: attempt.ended.unwrap_or(job.now()),
        colour,
    }
}
