//! The text that `lab run` prints: progress and failures during the runs, and the summary at the
//! end.

use std::time::Duration;

use oarlock_cli::progress::{ProgressReporter, clock};
use oarlock_cli::table::aligned;

use super::job::{Case, Run, Verdict};
use super::stats::Measurements;
use super::tally::{CaseTally, Failure, PartTally, Tally};

const UNKNOWN: &str = "-";

/// Updates the progress line after a run has been added to `tally`.
pub(crate) fn show_progress(progress: &ProgressReporter, tally: &Tally, total: u32) {
    let passed = tally.passed();
    let failed = tally.failed();
    let done = passed + failed;
    let elapsed = clock(progress.elapsed());
    let line = format!("{done} of {total} runs, {passed} passed, {failed} failed, {elapsed}");
    progress.update_step(done, total, line);
}

/// The message that is printed as soon as a run fails. `None` if the run passed.
pub(crate) fn failure_message(case: &Case, round: u32, run: &Run) -> Option<String> {
    let Verdict::Failed { why, log } = &run.verdict else { return None };
    let name = case.test.short();
    let persister = case.persister.name();
    let seconds = run.took.as_secs_f64();
    let files = [log].into_iter().chain(&run.output.page);
    let files: Vec<_> = files.map(|file| format!("\n       {}", file.display())).collect();
    let files = files.concat();
    Some(format!("FAILED {name} ({persister}, run {round}, {seconds:.1} s): {why}{files}"))
}

/// The extra flags and environment variables in the command that reproduces a run. The command
/// always names the test, its persister and its seed.
pub(crate) struct Repetition {
    /// Assignments to environment variables, each followed by a space.
    pub(crate) variables: String,
    /// Flags, each preceded by a space.
    pub(crate) options: String,
}

/// The summary: a line for each test, a line for each part, and the logs of failed runs.
pub(crate) fn summary(tally: &Tally, elapsed: Duration, repetition: &Repetition) -> String {
    let parts: String = tally.parts().iter().map(part_line).collect();
    let passed = tally.passed();
    let runs = tally.runs();
    let logs = logs(tally, repetition);
    let warning = tally.warning.as_ref().map_or_default(|it| format!("\n{it}\n"));
    format!(
        "\n{}\n{parts}{passed} of {runs} runs passed, in {}\n{logs}{warning}",
        tests(tally),
        clock(elapsed)
    )
}

fn logs(tally: &Tally, repetition: &Repetition) -> String {
    if tally.failures.is_empty() {
        return String::new();
    }
    let failures: String =
        tally.failures.iter().map(|failure| failure_lines(tally, failure, repetition)).collect();
    format!("\nLogs, and the commands that repeat the failed runs:\n{failures}")
}

fn tests(tally: &Tally) -> String {
    let head = [
        "test",
        "on",
        "runs",
        "passed",
        "failed",
        "undecided",
        "s min",
        "median",
        "max",
        "CPU s",
        "RPCs",
        "bytes",
        "commits",
        "ops",
    ];
    let rows: Vec<_> = tally
        .cases
        .iter()
        .zip(&tally.by_case)
        .filter(|(_, case_tally)| case_tally.runs() > 0)
        .map(|(case, case_tally)| row(case.test.short(), case.persister.name(), case_tally))
        .collect();
    aligned(head, &rows)
}

fn row(name: &str, persister: &str, case: &CaseTally) -> [String; 14] {
    [
        name.to_owned(),
        persister.to_owned(),
        case.runs().to_string(),
        case.passed.to_string(),
        case.failed.to_string(),
        case.undecided.to_string(),
        decimal(case.seconds.min(), 1),
        decimal(case.seconds.median(), 1),
        decimal(case.seconds.max(), 1),
        decimal(case.cpu_seconds.median(), 2),
        median(&case.rpcs),
        median(&case.bytes),
        median(&case.commits),
        median(&case.ops),
    ]
}

fn median(counts: &Measurements) -> String {
    decimal(counts.median(), 0)
}

fn decimal(value: Option<f64>, digits: usize) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), |value| format!("{value:.digits$}"))
}

fn part_line(part: &PartTally) -> String {
    let PartTally { whole_runs_passed, whole_runs, tests, .. } = part;
    let on = part.persister.name();
    let seconds = decimal(part.seconds, 1);
    let cpu = decimal(part.cpu_seconds, 2);
    let tests = format!("{tests} test{}", if *tests == 1 { "" } else { "s" });
    format!(
        "{} on {on}, {tests}: {whole_runs_passed} of {whole_runs} whole runs passed; sum of \
         medians {seconds} s, CPU {cpu} s; undecided {}\n",
        part.part, part.undecided
    )
}

fn failure_lines(tally: &Tally, failure: &Failure, repetition: &Repetition) -> String {
    let Repetition { variables, options } = repetition;
    let case = &tally.cases[failure.case];
    let name = case.test.short();
    let persister = case.persister.name();
    let seed = failure.seed.map_or_default(|seed| format!(" --seed {seed}"));
    let page = failure.page.as_ref().map(|page| format!("  {}\n", page.display()));
    format!(
        "  {}\n{}    {name} on {persister}, run {}: {}\n    {variables}oarlock lab run {name} \
         --persister {persister}{seed}{options}\n",
        failure.log.display(),
        page.unwrap_or_default(),
        failure.round,
        failure.why
    )
}

#[cfg(test)]
mod tests {
    use super::super::job::Persister;
    use super::super::output::Work;
    use super::super::schedule::ScheduledRun;
    use super::super::tally::tests::{case, failed, passed};
    use super::*;

    #[test]
    fn a_failure_names_its_test_its_reason_and_its_log() {
        let case = case("raft_2a::x_2a", Persister::Memory);
        let message = failure_message(&case, 7, &failed("no leader", 5)).unwrap();
        assert_eq!(message, "FAILED x_2a (memory, run 7, 9.0 s): no leader\n       logs/5.log");
    }

    #[test]
    fn the_summary_lists_tests_parts_and_logs_of_failed_runs() {
        let mut tally = Tally::new(vec![
            case("raft_2a::x_2a", Persister::Disk),
            case("kv_3b::y_3b", Persister::Memory),
            case("kv_3b::never_run_3b", Persister::Memory),
        ]);
        let raft = Work::Raft { bytes: 16_840, commits: 3 };
        let kv = Work::KeyValue { ops: 12 };
        tally.add(ScheduledRun { case: 0, round: 1 }, &passed(3.0, 58, raft, 0));
        tally.add(ScheduledRun { case: 0, round: 2 }, &passed(4.0, 60, raft, 0));
        tally.add(ScheduledRun { case: 1, round: 1 }, &failed("no", 9));
        tally.add(ScheduledRun { case: 1, round: 2 }, &passed(7.5, 7, kv, 1));
        let expected = "
test  on      runs  passed  failed  undecided  s min  median  max  CPU s  RPCs  bytes  commits  ops
x_2a  disk    2     2       0       0          3.0    3.5     4.0  0.35   59    16840  3        -
y_3b  memory  2     1       1       1          7.5    7.5     7.5  0.75   7     -      -        12

2A on disk, 1 test: 2 of 2 whole runs passed; sum of medians 3.5 s, CPU 0.35 s; undecided 0
3B on memory, 2 tests: 0 of 0 whole runs passed; sum of medians - s, CPU - s; undecided 1
3 of 4 runs passed, in 1:01

Logs, and the commands that repeat the failed runs:
  logs/9.log
    y_3b on memory, run 1: no
    OARLOCK_TIME=virtual oarlock lab run y_3b --persister memory --seed 9 --raft other
";
        let repetition = Repetition {
            variables: "OARLOCK_TIME=virtual ".to_owned(),
            options: " --raft other".to_owned(),
        };
        assert_eq!(summary(&tally, Duration::from_secs(61), &repetition), expected);
    }
}
