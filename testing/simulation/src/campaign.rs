//! `oarlock-sim campaign`: runs random seeds of whole nodes for a given time, and reports what they found and covered.

use std::num::NonZero;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use oarlock_simulation::{
    Campaign, Counter, Coverage, FailedRun, Feature, Features, KnownBug, RunOptions, Subject,
    Violation, run_seeds,
};

use crate::reduction::{Case, Symptom, reduce};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// The coverage tables count the runs for each pair of workloads, and for each workload with each fault. At most this
/// many pairs that never ran together are also listed by name. The tables show all such pairs.
const EMPTY_CELLS_SHOWN: usize = 10;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// How long to keep starting new seeds, in whole minutes. Seeds that are running at the end
    /// still finish.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// The first seed. Default: a random one.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..u64::MAX / 2))]
    from: Option<u64>,
    /// How many seeds run at once. Each may need about 1 GiB of memory. Default: one for each core.
    #[arg(long)]
    threads: Option<NonZero<usize>>,
    /// The time to spend afterwards on reducing each kind of failure to fewer features. 0 disables
    /// the reduction.
    #[arg(long, default_value_t = 120)]
    reduce_seconds: u32,
}

/// A group of runs that failed in the same way.
struct Finding {
    symptom: Symptom,
    /// The violation of the first such run.
    violation: Violation,
    found_after: Duration,
    seeds: Vec<u64>,
}

/// Returns whether the campaign has passed.
pub(crate) fn run(arguments: &Arguments) -> bool {
    let first_seed = arguments.from.unwrap_or_else(|| fastrand::u64(..1_000_000_000));
    let threads =
        arguments.threads.or_else(|| available_parallelism().ok()).map_or(1, NonZero::get);
    let length = Duration::from_secs(60) * arguments.minutes;
    println!("running seeds from {first_seed} on {threads} threads for {} min", arguments.minutes);

    let began = Instant::now();
    let mut reported_at = began;
    let mut findings = Vec::new();
    let options = RunOptions::new(Subject::Nodes);
    let campaign = run_seeds(first_seed..u64::MAX, options, threads, |campaign, failed| {
        if let Some(failed) = failed {
            add_findings(&mut findings, failed, began.elapsed());
        }
        if reported_at.elapsed() >= PROGRESS_INTERVAL {
            reported_at = Instant::now();
            eprintln!("{:>5} s: {}", began.elapsed().as_secs(), summary(campaign));
        }
        began.elapsed() < length
    });

    println!("\n{}\n{}", campaign.counters, campaign.coverage);
    for finding in &findings {
        report(finding, Duration::from_secs(arguments.reduce_seconds.into()), threads);
    }
    let is_covered = report_empty_cells(&campaign.coverage);
    let mut unchecked = Subject::Nodes.invariants().to_vec();
    unchecked.retain(|&invariant| campaign.checks.of(invariant) == 0);
    if !unchecked.is_empty() {
        println!(
            "No seed that passed has checked {unchecked:?}. Give the campaign more --minutes."
        );
    }
    println!("{}", summary(&campaign));
    campaign.failures.is_empty() && is_covered && unchecked.is_empty()
}

/// Prints one line for a failed run, and adds its violations to `findings`.
fn add_findings(findings: &mut Vec<Finding>, failed: &FailedRun, found_after: Duration) {
    if let Some(violation) = failed.violations.iter().min_by_key(|it| it.known_bug.is_some()) {
        let kind = if violation.known_bug.is_some() { "hits a known bug" } else { "FAILS" };
        println!("seed {} {kind}: {}", failed.seed, violation.message);
    }

    for violation in &failed.violations {
        let symptom = Symptom::of(violation);
        let is_same = |finding: &&mut Finding| match violation.known_bug {
            Some(bug) => finding.violation.known_bug == Some(bug),
            None => finding.violation.known_bug.is_none() && finding.symptom == symptom,
        };
        if let Some(finding) = findings.iter_mut().find(is_same) {
            finding.seeds.push(failed.seed);
            finding.seeds.dedup();
            continue;
        }

        let seeds = vec![failed.seed];
        findings.push(Finding { symptom, violation: violation.clone(), found_after, seeds });
    }
}

fn report(finding: &Finding, reduce_time: Duration, threads: usize) {
    let Finding { symptom, violation, found_after, seeds } = finding;
    let case = Case { seed: seeds[0], features: Features::from_seed(seeds[0]) };
    match violation.known_bug {
        Some(KnownBug { summary, .. }) => println!("known bug: {summary}"),
        None => println!("FAILURE"),
    }
    println!("  {}", violation.message);
    println!("  first after {} s, in the seeds {seeds:?}", found_after.as_secs());
    println!("  features: {}", case.features);
    println!("  replay: oarlock-sim replay {} --nodes", case.seed);
    if violation.known_bug.is_none() && !reduce_time.is_zero() {
        println!("  reduced: {}", reduce(case, symptom, reduce_time, threads).replay_command());
    }
    println!();
}

/// Returns whether no cell is empty.
fn report_empty_cells(coverage: &Coverage) -> bool {
    let empty = coverage.empty_cells();
    if !empty.is_empty() {
        let name = |(one, other): &(Feature, Feature)| format!("{},{}", one.name(), other.name());
        let shown: Vec<String> = empty.iter().take(EMPTY_CELLS_SHOWN).map(name).collect();
        println!("{} combinations never ran together, such as {}.", empty.len(), shown.join("; "));
        println!(
            "Give the campaign more --minutes, or run one with `oarlock-sim nodes --features NAME,NAME`."
        );
    }
    empty.is_empty()
}

fn summary(campaign: &Campaign) -> String {
    let cells = Coverage::cell_count();
    format!(
        "{} seeds: {} passed, {} failed, {} met known bugs; {} of {cells} combinations covered",
        campaign.runs(),
        campaign.counters.get(Counter::Seeds),
        campaign.failures.len(),
        campaign.expected_failures.len(),
        cells - campaign.coverage.empty_cells().len(),
    )
}
