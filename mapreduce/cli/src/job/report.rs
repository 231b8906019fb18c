//! Prints the progress and the counters of a job on standard error.

use oarlock_cli::output;
use oarlock_cli::progress::{ProgressReporter, clock};
use oarlock_mapreduce::job::Counters;
use oarlock_mapreduce::job::rules::{Job, Task};

pub(super) fn count_done(tasks: &[Task]) -> usize {
    tasks.iter().filter(|task| task.done().is_some()).count()
}

/// Returns "3 of 8" if three of eight tasks are done.
fn done_of_all(tasks: &[Task]) -> String {
    format!("{} of {}", count_done(tasks), tasks.len())
}

pub(super) fn progress_line(job: &Job, progress: &ProgressReporter) -> String {
    let maps = done_of_all(job.maps());
    let reduces = done_of_all(job.reduces());

    let processes = job.processes().values();
    let remote_workers = processes.filter(|process| process.address.is_some() && !process.is_gone);
    let remote_workers = match remote_workers.count() {
        0 => String::new(),
        1 => ", 1 other process helps".to_owned(),
        count => format!(", {count} other processes help"),
    };

    let line = format!("{maps} map tasks done, {reduces} reduce tasks{remote_workers}");
    if progress.is_terminal() { format!("{line}, {}", clock(progress.elapsed())) } else { line }
}

pub(super) fn print_counters(counters: &Counters) {
    for (group, name, sum) in counters.iter() {
        output::remark(format!("counter {group},{name}: {sum}"));
    }
    if counters.has_dropped() {
        output::remark("there are too many counters: some are missing, and sums may be incomplete");
    }
}
