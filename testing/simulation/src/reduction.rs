//! Reduces a failing run of whole nodes to fewer features, by delta debugging (Zeller and Hildebrandt, 2002).
//!
//! Removing a feature changes the scheduling of all threads. The run may then miss the bug by chance, although the bug
//! does not depend on that feature. The result is therefore small, but not always minimal.

use std::thread::{self, available_parallelism};
use std::time::{Duration, Instant};

use anyhow::bail;
use oarlock_simulation::{Features, Invariant, RunOptions, Subject, Violation, run_seed};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The seed that fails.
    seed: u64,
    /// The features with which the seed fails. Default: the ones that the seed selects.
    #[arg(long, value_name = "NAME,...")]
    features: Option<Features>,
    /// How long to keep starting new attempts, in seconds.
    #[arg(long, default_value_t = 120)]
    seconds: u32,
}

/// Everything that determines a run.
#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    pub(crate) features: Features,
}

impl Case {
    pub(crate) fn replay_command(self) -> String {
        format!("oarlock-sim replay {} --nodes --features={}", self.seed, self.features)
    }

    fn violations(self) -> Vec<Violation> {
        let options =
            RunOptions { features: Some(self.features), ..RunOptions::new(Subject::Nodes) };
        run_seed(self.seed, options).err().map_or_default(|failed| failed.violations)
    }
}

/// The part of a violation by which failures are compared. Two violations with the same symptom count as the same
/// failure.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    Invariant(usize),
    /// The location of a panic.
    Panic(String),
}

impl Symptom {
    pub(crate) fn of(violation: &Violation) -> Self {
        let location = || violation.message.split(": ").next().unwrap_or_default().to_owned();
        Invariant::number_in(&violation.message)
            .map_or_else(|| Self::Panic(location()), Self::Invariant)
    }
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    let Arguments { seed, features, seconds } = *arguments;
    let case = Case { seed, features: features.unwrap_or_else(|| Features::from_seed(seed)) };
    let violations = case.violations();
    let unexpected = violations.iter().find(|violation| violation.known_bug.is_none());
    let Some(violation) = unexpected.or(violations.last()) else {
        bail!(
            "seed {seed} passes with the features {}, so there is nothing to reduce",
            case.features
        );
    };

    println!("seed {seed}: {}", violation.message);
    let threads = available_parallelism().map_or(1, usize::from);
    let reduced =
        reduce(case, &Symptom::of(violation), Duration::from_secs(seconds.into()), threads);
    println!("reduced: {}", reduced.replay_command());
    Ok(true)
}

/// Returns `case` with the smallest set of features that is found within `time` and still produces
/// `symptom`.
pub(crate) fn reduce(case: Case, symptom: &Symptom, time: Duration, threads: usize) -> Case {
    let deadline = Instant::now() + time;
    let fails = |features| {
        let violations = Case { features, ..case }.violations();
        let has_symptom = violations.iter().any(|violation| Symptom::of(violation) == *symptom);
        if has_symptom {
            eprintln!("    still fails with {features}");
        }
        has_symptom
    };
    let features = minimise(case.features, threads, fails, || Instant::now() < deadline);
    Case { features, ..case }
}

/// Finds a small subset of `features` for which `fails` still returns true. It tries to remove large groups of features
/// first, and then smaller and smaller ones. It tests `threads` candidates in parallel.
fn minimise(
    mut features: Features,
    threads: usize,
    fails: impl Fn(Features) -> bool + Sync,
    has_time: impl Fn() -> bool,
) -> Features {
    let mut passing = Vec::new();
    let mut part_len = features.to_vec().len().div_ceil(2);
    while part_len > 0 && has_time() {
        let list = features.to_vec();
        let without = |part: &[_]| list.iter().copied().filter(|it| !part.contains(it)).collect();
        let mut candidates: Vec<Features> = list.chunks(part_len).map(without).collect();
        // A feature that another one requires cannot be removed alone.
        candidates.retain(|candidate| *candidate != features && !passing.contains(candidate));
        candidates.truncate(threads);
        if candidates.is_empty() {
            part_len /= 2;
        }

        let results: Vec<bool> = thread::scope(|scope| {
            let attempts: Vec<_> = candidates.iter().map(|it| scope.spawn(|| fails(*it))).collect();
            attempts
                .into_iter()
                .map(|attempt| attempt.join().expect("a run is a process"))
                .collect()
        });
        match results.iter().position(|&has_failed| has_failed) {
            Some(position) => features = candidates[position],
            None => passing.extend(candidates),
        }
    }
    features
}

#[cfg(test)]
mod tests {
    use oarlock_simulation::Feature;

    use super::*;

    #[test]
    fn only_the_features_of_the_failure_and_their_requirements_remain() {
        let all =
            "caches,expiry,jobs,users,kill,pause,rotation,groups,small-memory".parse().unwrap();
        let fails =
            |features: Features| features.has(Feature::Jobs) && features.has(Feature::Rotation);
        assert_eq!(minimise(all, 2, fails, || true).to_string(), "jobs,rotation,member-list");
    }

    #[test]
    fn no_feature_is_removed_after_the_deadline() {
        let all = "caches,jobs".parse().unwrap();
        assert_eq!(minimise(all, 2, |_| true, || false), all);
    }
}
