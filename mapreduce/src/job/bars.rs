//! Converts the attempts of a job's tasks into the bars of the `--timeline` page. An *attempt* is one execution of a
//! task by a worker.

use std::collections::BTreeMap;

use super::rules::{Attempt, AttemptState, Job, TaskId};
use super::state::JobState;
use crate::engine::input::Split;
use crate::timeline::{Bar, Colour};

/// A row's label shows `WorkerId::process` modulo this value, which is enough to tell the processes of one machine
/// apart. That number is not the operating system's process id.
const SHOWN_PROCESS_NUMBERS: u64 = 10_000;

/// A label quotes at most this many characters of the reason for a failure.
const REASON_CHARS_MAX: usize = 600;

/// Returns one bar for each attempt, in the row of the worker that made it. A label names a map task's input, and the
/// reason why a failed attempt failed. `splits` must be the map inputs that the job was started with.
pub fn bars(state: &JobState, splits: &[Split]) -> Vec<Bar> {
    let failures = state.failures();
    state.look(|job| job.map_or_default(|job| labelled_bars(job, splits, &failures)))
}

fn labelled_bars(
    job: &Job,
    splits: &[Split],
    failures: &BTreeMap<(TaskId, u32), String>,
) -> Vec<Bar> {
    let mut bars = Vec::new();
    for (id, task) in job.tasks() {
        let split = match id {
            TaskId::Map(map) => splits.get(map as usize),
            TaskId::Reduce(_) => None,
        };
        let name = split.and_then(name_of).map_or(id.to_string(), |input| format!("{id}: {input}"));

        for (number, attempt) in (0..).zip(&task.attempts) {
            let label = match failures.get(&(id, number)) {
                Some(reason) => format!("{name}; {}", one_line(reason)),
                None => name.clone(),
            };
            bars.push(bar(job, id, attempt, label));
        }
    }
    bars
}

fn name_of(split: &Split) -> Option<String> {
    let (first, others) = split.pieces.split_first()?;
    let file = first.path.display();
    let place = if first.start > 0 { format!(" from byte {}", first.start) } else { String::new() };
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(format!("{file}{place}{more}"))
}

fn one_line(reason: &str) -> String {
    let words: Vec<_> = reason.split_whitespace().collect();
    words.join(" ").chars().take(REASON_CHARS_MAX).collect()
}

fn bar(job: &Job, task: TaskId, attempt: &Attempt, label: String) -> Bar {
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
        label,
        begin: attempt.began,
        end: attempt.ended.unwrap_or(job.now()),
        colour,
    }
}
