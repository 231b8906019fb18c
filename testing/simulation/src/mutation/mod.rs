//! Mutation testing: for each mutant, finds the first seed that fails with it and passes without.
//!
//! Each mutant runs in a child process, because Raft's mutants are switched on for a whole process.

mod origins;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Instant;

use anyhow::{Context, bail};
use oarlock_simulation::{Features, Invariant, Mutant, RunOptions, Subject, run_seed};
use parking_lot::Mutex;

/// The lines of a document between which `--into` puts the table.
const TABLE_BEGINS: &str = "<!-- mutants -->";
const TABLE_ENDS: &str = "<!-- end of mutants -->";

/// The mutants that are found by fewer than one seed in a hundred. Searching for them takes most of the time of a
/// mutation test.
const RARE: [&str; 4] =
    ["ChangesInOneStep", "CommitsAnyEntryThere", "ForgetsWhatLeadersHad", "InstallDropsTail"];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// How many seeds to try for each mutant at most.
    #[arg(long, default_value_t = 6000)]
    seeds: u64,
    /// Skip the mutants that take hundreds of seeds to detect.
    #[arg(long)]
    quick: bool,
    /// How many mutants are tried at once.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Replace the table of mutants in this document.
    #[arg(long)]
    into: Option<PathBuf>,
}

/// How a mutant was found.
struct Detection {
    seed: u64,
    /// The number of the broken invariant, or a note that the code's own assertion failed.
    invariant: String,
}

/// A cache of the runs that are known to pass without any mutant. It saves time, because the same seed often finds many
/// mutants.
#[derive(Default)]
struct CleanSeeds(Mutex<Vec<(Subject, Option<Features>, u64)>>);

impl CleanSeeds {
    /// Whether `seed`, which has failed with `mutant`, passes when the mutant is switched off. The seed is run only if
    /// the cache does not have the answer.
    fn passes(&self, mutant: Mutant, seed: u64) -> bool {
        let options = RunOptions { mutant: None, ..RunOptions::with_mutant(mutant) };
        let run = (options.subject, options.features, seed);
        if self.0.lock().contains(&run) {
            return true;
        }
        let passes = run_seed(seed, options).is_ok();
        if passes {
            self.0.lock().push(run);
        }
        passes
    }
}

/// Tries the mutants and prints a table. Returns whether all were found.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    let began = Instant::now();
    if !cfg!(feature = "mistakes") {
        println!(
            "built without the feature `mistakes`: the mutants within the product are missing"
        );
    }
    let mut mutants = Mutant::all();
    if arguments.quick {
        mutants.retain(|mutant| !RARE.contains(&mutant.to_string().as_str()));
    }

    let detections = detect_all(&mutants, arguments.seeds, arguments.jobs)?;

    let table = table(&mutants, &detections, arguments.seeds)?;
    print!("{table}");
    if let Some(path) = &arguments.into {
        replace_table(path, &table)?;
    }

    let mut seeds: Vec<u64> = detections.iter().flatten().map(|found| found.seed).collect();
    seeds.sort_unstable();
    let median = seeds.get(seeds.len() / 2).copied().unwrap_or_default();
    let last = seeds.last().copied().unwrap_or_default();
    println!(
        "{} mutants, {} found, half of them by seed {median}, the last by seed {last}, in {:.0?}",
        mutants.len(),
        seeds.len(),
        began.elapsed()
    );
    Ok(seeds.len() == mutants.len())
}

/// Calls [`detect`] for each of `mutants` on `jobs` threads. The results are in the same order.
fn detect_all(
    mutants: &[Mutant],
    seeds: u64,
    jobs: usize,
) -> anyhow::Result<Vec<Option<Detection>>> {
    let mut results: Vec<_> = mutants.iter().map(|_| Ok(None)).collect();
    let pending = Mutex::new(mutants.iter().zip(&mut results));
    let next = || pending.lock().next();
    let clean = CleanSeeds::default();

    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some((&mutant, result)) = next() {
                    *result = detect(mutant, seeds, &clean);
                }
            });
        }
    });
    results.into_iter().collect()
}

/// Finds the first seed up to `last_seed` that fails with `mutant` and passes without it.
fn detect(mutant: Mutant, last_seed: u64, clean: &CleanSeeds) -> anyhow::Result<Option<Detection>> {
    let mut first_seed = 1;
    while let Some(detection) = first_failure(mutant, first_seed, last_seed)? {
        if clean.passes(mutant, detection.seed) {
            return Ok(Some(detection));
        }
        first_seed = detection.seed + 1;
    }
    Ok(None)
}

/// Runs seeds with `mutant` in a child process, up to the first that fails.
fn first_failure(
    mutant: Mutant,
    first_seed: u64,
    last_seed: u64,
) -> anyhow::Result<Option<Detection>> {
    let subcommand = match Subject::of(mutant) {
        Subject::Cluster => "run",
        Subject::Upgrade => "upgrade",
        Subject::Placement => "placement",
        Subject::Nodes => "nodes",
    };
    let seed_count = last_seed - (first_seed - 1);
    let output = Command::new(std::env::current_exe()?)
        .args([subcommand, "--threads", "1", "--failures", "1"])
        .args(["--from", &first_seed.to_string(), "--seeds", &seed_count.to_string()])
        .args(["--mutant", &mutant.to_string()])
        .envs(mutant.environment())
        .output()
        .context("cannot start this program again")?;
    Ok(String::from_utf8_lossy(&output.stdout).lines().find_map(parse_failure))
}

/// Parses a line such as `seed 7: panicked at …: invariant 12 (CommittedInOwnTerm): …`.
fn parse_failure(line: &str) -> Option<Detection> {
    let (seed, message) = line.strip_prefix("seed ")?.split_once(": ")?;
    let number = Invariant::number_in(message);
    let invariant = number.map_or_else(|| "`assert!`".to_owned(), |number| number.to_string());
    Some(Detection { seed: seed.parse().ok()?, invariant })
}

fn table(
    mutants: &[Mutant],
    detections: &[Option<Detection>],
    seeds: u64,
) -> anyhow::Result<String> {
    let mut table = "| mutant | modelled on | seed | invariant |\n|---|---|---|---|\n".to_owned();
    for (&mutant, detection) in mutants.iter().zip(detections) {
        let origin = origins::of(mutant).with_context(|| format!("{mutant} has no origin"))?;
        match detection {
            Some(Detection { seed, invariant }) => {
                writeln!(table, "| {mutant} | {origin} | {seed} | {invariant} |")?;
            }
            None => writeln!(table, "| {mutant} | {origin} | none of {seeds} | |")?,
        }
    }
    Ok(table)
}

/// Replaces the text between the two markers of the document at `path`.
fn replace_table(path: &Path, table: &str) -> anyhow::Result<()> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let Some((before, rest)) = text.split_once(TABLE_BEGINS) else {
        bail!("{}: no line {TABLE_BEGINS}", path.display());
    };
    let Some((_, after)) = rest.split_once(TABLE_ENDS) else {
        bail!("{}: no line {TABLE_ENDS} after {TABLE_BEGINS}", path.display());
    };
    let text = format!("{before}{TABLE_BEGINS}\n{table}{TABLE_ENDS}{after}");
    fs::write(path, text).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_has_an_origin() {
        for mutant in Mutant::all() {
            assert!(origins::of(mutant).is_some(), "{mutant}");
        }
    }

    #[test]
    fn the_new_table_replaces_the_old_one_and_needs_the_markers() {
        let directory = std::env::temp_dir().join(format!("mutants-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("page.md");

        fs::write(&path, format!("a\n{TABLE_BEGINS}\nold\n{TABLE_ENDS}\nb\n")).unwrap();
        replace_table(&path, "new\n").unwrap();
        let text = fs::read_to_string(&path).unwrap();

        fs::write(&path, "no markers").unwrap();
        let without_markers = replace_table(&path, "new\n");

        fs::remove_dir_all(&directory).unwrap();
        assert_eq!(text, format!("a\n{TABLE_BEGINS}\nnew\n{TABLE_ENDS}\nb\n"));
        assert!(without_markers.is_err());
    }
}
