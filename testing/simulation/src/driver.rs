//! Runs seeds of a simulation: one seed, or many on several threads.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::thread;

use parking_lot::Mutex;

use crate::cluster::world::Cluster;
use crate::engine::Simulation;
use crate::engine::counters::{Counter, Counters};
use crate::engine::invariant::{Checks, Invariant};
use crate::mutant::Mutant;
use crate::nodes::coverage::Coverage;
use crate::nodes::features::Features;
use crate::nodes::known_bugs::KnownBug;
use crate::nodes::process::{Ending, run_in_child};
use crate::placement::world::World;

/// The system that a run simulates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// One Raft cluster with its disks and the key-value service.
    Cluster,
    /// The same cluster, whose nodes are upgraded and downgraded until its feature level is raised.
    Upgrade,
    /// A cluster with several groups, in which nodes join and leave while the controller places
    /// replicas and migrates slots.
    Placement,
    /// Complete, unmodified nodes with Redis clients. Each run has its own process.
    Nodes,
}

impl Subject {
    /// The subject that contains the code of `mutant`.
    pub fn of(mutant: Mutant) -> Self {
        match mutant {
            #[cfg(feature = "mistakes")]
            Mutant::Raft(_) => Self::Cluster,
            Mutant::Service(mutant) if mutant.needs_upgrade() => Self::Upgrade,
            Mutant::Service(_) => Self::Cluster,
            #[cfg(feature = "mistakes")]
            Mutant::Shards(_) => Self::Placement,
            #[cfg(feature = "mistakes")]
            Mutant::Node(_) => Self::Nodes,
        }
    }

    /// The invariants that its runs check.
    pub fn invariants(self) -> &'static [Invariant] {
        match self {
            Self::Cluster => Invariant::OF_CLUSTER,
            Self::Upgrade => Invariant::OF_UPGRADE,
            Self::Placement => Invariant::OF_PLACEMENT,
            Self::Nodes => Invariant::OF_NODES,
        }
    }
}

/// All parameters of a run except its seed.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// The system to simulate.
    pub subject: Subject,
    /// The bug to switch on.
    pub mutant: Option<Mutant>,
    /// For [`Subject::Nodes`], the features to use instead of the ones that the seed selects.
    pub features: Option<Features>,
    /// Whether to print every event on standard output.
    pub show: bool,
}

impl RunOptions {
    /// A silent run of the unmodified code.
    pub fn new(subject: Subject) -> Self {
        Self { subject, mutant: None, features: None, show: false }
    }

    /// The options for a run that searches for the planted bug `mutant`. They select the simulation and the features
    /// that can find the bug, and print no trace.
    pub fn with_mutant(mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), features: mutant.features(), ..Self::new(Subject::of(mutant)) }
    }

    /// The features of a run of whole nodes with `seed`.
    pub fn features_of(self, seed: u64) -> Features {
        self.features.unwrap_or_else(|| Features::from_seed(seed))
    }
}

/// A run in which every invariant held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassedRun {
    /// How often each kind of event happened.
    pub counters: Counters,
    /// How often each invariant was checked.
    pub checks: Checks,
    /// For whole nodes, which features were active together.
    pub coverage: Coverage,
    /// The fingerprint of the whole trace.
    pub fingerprint: u64,
}

/// A run that broke an invariant, or an assertion of the code under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRun {
    /// The seed that replays the failure.
    pub seed: u64,
    /// The violations. Only a run of [`Subject::Nodes`] can have more than one.
    pub violations: Vec<Violation>,
    /// For whole nodes, which features were active together.
    pub coverage: Coverage,
    /// The fingerprint of the trace up to the failure.
    pub fingerprint: u64,
    /// How often each kind of event happened up to the failure.
    pub counters: Counters,
}

/// A broken invariant, or a failed assertion of the code under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// What went wrong, on one line.
    pub message: String,
    /// The bug that explains it.
    pub known_bug: Option<&'static KnownBug>,
}

impl FailedRun {
    /// The first violation that no known bug explains.
    pub fn unexpected(&self) -> Option<&Violation> {
        self.violations.iter().find(|violation| violation.known_bug.is_none())
    }
}

/// Runs one seed.
pub fn run_seed(seed: u64, options: RunOptions) -> Result<PassedRun, FailedRun> {
    let mutant = match options.mutant {
        Some(Mutant::Service(mutant)) => Some(mutant),
        _ => None,
    };
    // The active mutant is thread-local, so every run must set or clear it.
    #[cfg(feature = "mistakes")]
    oarlock_shards::Mistake::make(match options.mutant {
        Some(Mutant::Shards(mutant)) => Some(mutant),
        _ => None,
    });
    match options.subject {
        Subject::Cluster => run(seed, Cluster::random(seed, mutant, options.show)),
        Subject::Upgrade => run(seed, Cluster::random_upgrade(seed, mutant, options.show)),
        Subject::Placement => {
            let needs_queues = options.mutant.is_some_and(Mutant::needs_queues);
            run(seed, World::random(seed, needs_queues, options.show))
        }
        Subject::Nodes => run_nodes(seed, options),
    }
}

fn run_nodes(seed: u64, options: RunOptions) -> Result<PassedRun, FailedRun> {
    let features = options.features_of(seed);
    let Ending { failures, covered, counters, checks, fingerprint } =
        run_in_child(seed, features, options.mutant, options.show);
    let coverage = Coverage::from_run(&covered);
    if failures.is_empty() {
        return Ok(PassedRun { counters, checks, coverage, fingerprint });
    }

    let explain = |message: String| {
        let known_bug = KnownBug::explaining(&message, features);
        Violation { message, known_bug }
    };
    let violations = failures.into_iter().map(explain).collect();
    Err(FailedRun { seed, violations, coverage, fingerprint, counters })
}

fn run(seed: u64, mut simulation: impl Simulation) -> Result<PassedRun, FailedRun> {
    let result = catch_panic(|| simulation.run());

    let engine = simulation.engine();
    let fingerprint = engine.trace.fingerprint();
    if let Err(message) = result {
        let counters = engine.counters.clone();
        // The panic interrupted a step. Destructors could panic again on the half-changed state.
        std::mem::forget(simulation);
        let violations = vec![Violation { message, known_bug: None }];
        return Err(FailedRun {
            seed,
            violations,
            coverage: Coverage::default(),
            fingerprint,
            counters,
        });
    }

    engine.count(Counter::Seeds);
    engine.counters.add(Counter::SimulatedMillis, engine.elapsed().as_millis() as u64);
    let counters = engine.counters.clone();
    let checks = engine.checks.clone();
    Ok(PassedRun { counters, checks, coverage: Coverage::default(), fingerprint })
}

/// Runs `work`, and returns the location and message of its panic instead of printing them.
fn catch_panic(work: impl FnOnce()) -> Result<(), String> {
    thread_local! {
        static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
        static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
    }
    static INSTALL_HOOK: Once = Once::new();

    INSTALL_HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IS_CATCHING.get() {
                LAST_PANIC.set(info.to_string());
            } else {
                print(info);
            }
        }));
    });

    IS_CATCHING.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(false);
    result.map_err(|_| LAST_PANIC.take().replace('\n', " "))
}

/// The combined results of many runs.
#[derive(Debug, Default)]
pub struct Campaign {
    /// The counters of all runs. [`Counter::Seeds`] counts those that passed.
    pub counters: Counters,
    /// The checks of the runs that passed.
    pub checks: Checks,
    /// The coverage of all runs of whole nodes.
    pub coverage: Coverage,
    /// The runs that failed unexpectedly, in the order of their seeds.
    pub failures: Vec<FailedRun>,
    /// The runs that failed only because of known bugs.
    pub expected_failures: Vec<FailedRun>,
}

impl Campaign {
    /// How many runs have ended.
    pub fn runs(&self) -> usize {
        self.counters.get(Counter::Seeds) as usize
            + self.failures.len()
            + self.expected_failures.len()
    }

    fn add(&mut self, result: &Result<PassedRun, FailedRun>) {
        match result {
            Ok(passed) => {
                self.counters.merge(&passed.counters);
                self.checks.merge(&passed.checks);
                self.coverage.merge(&passed.coverage);
            }
            Err(failed) => {
                self.counters.merge(&failed.counters);
                self.coverage.merge(&failed.coverage);
                let list = if failed.unexpected().is_some() {
                    &mut self.failures
                } else {
                    &mut self.expected_failures
                };
                list.insert(list.partition_point(|it| it.seed < failed.seed), failed.clone());
            }
        }
    }
}

/// Runs `seeds` on `threads` threads. After each run, calls `go_on` with the results so far and, if the run failed,
/// with its failure. Once `go_on` returns false, no more seeds are started.
pub fn run_seeds(
    seeds: Range<u64>,
    options: RunOptions,
    threads: usize,
    go_on: impl FnMut(&Campaign, Option<&FailedRun>) -> bool + Send,
) -> Campaign {
    let seeds = Mutex::new(seeds);
    let next_seed = || seeds.lock().next();
    let state = Mutex::new((Campaign::default(), go_on));

    let work = || {
        while let Some(seed) = next_seed() {
            let result = run_seed(seed, options);

            let (campaign, go_on) = &mut *state.lock();
            campaign.add(&result);
            if !go_on(campaign, result.as_ref().err()) {
                *seeds.lock() = Range::default();
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    state.into_inner().0
}
