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
use crate::nodes::process::{Ending, run_in_child};
use crate::placement::world::World;

/// The system that a run simulates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// One Raft cluster with its disks and the key-value service.
    Cluster,
    /// The same cluster, whose nodes are upgraded and set back until its level is raised.
    Upgrade,
    /// Nodes that come and go, on which the controller places groups and moves slots between them.
    Placement,
    /// Whole nodes as they ship, with Redis clients. Each run has a process of its own.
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

/// Everything about a run but its seed.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// The system to simulate.
    pub subject: Subject,
    /// The bug to switch on.
    pub mutant: Option<Mutant>,
    /// Whether to print every event on standard output.
    pub show: bool,
}

impl RunOptions {
    /// A silent run of the unmodified code.
    pub fn new(subject: Subject) -> Self {
        Self { subject, mutant: None, show: false }
    }

    /// A silent run with `mutant`, of the subject that can find it.
    pub fn with_mutant(mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), ..Self::new(Subject::of(mutant)) }
    }
}

/// A run in which every invariant held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassedRun {
    /// How often each kind of event happened.
    pub counters: Counters,
    /// How often each invariant was checked.
    pub checks: Checks,
    /// The fingerprint of the whole trace.
    pub fingerprint: u64,
}

/// A run that broke an invariant, or an assertion of the code under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRun {
    /// The seed that replays the failure.
    pub seed: u64,
    /// The panic's location and message, on one line.
    pub message: String,
    /// The fingerprint of the trace up to the failure.
    pub fingerprint: u64,
    /// How many events were handled up to the failure.
    pub events: u64,
}

/// Runs one seed.
pub fn run_seed(seed: u64, options: RunOptions) -> Result<PassedRun, FailedRun> {
    let mutant = match options.mutant {
        Some(Mutant::Service(mutant)) => Some(mutant),
        _ => None,
    };
    // The switch belongs to the thread, so every run sets it or clears it.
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
    let Ending { failure, counters, checks, fingerprint } =
        run_in_child(seed, options.mutant, options.show);
    match failure {
        Some(message) => {
            Err(FailedRun { seed, message, fingerprint, events: counters.get(Counter::Events) })
        }
        None => Ok(PassedRun { counters, checks, fingerprint }),
    }
}

fn run(seed: u64, mut simulation: impl Simulation) -> Result<PassedRun, FailedRun> {
    let result = catch_panic(|| simulation.run());

    let engine = simulation.engine();
    let fingerprint = engine.trace.fingerprint();
    if let Err(message) = result {
        let events = engine.counters.get(Counter::Events);
        // The panic interrupted a step. Destructors could panic again on the half-changed state.
        std::mem::forget(simulation);
        return Err(FailedRun { seed, message, fingerprint, events });
    }

    engine.count(Counter::Seeds);
    engine.counters.add(Counter::SimulatedMillis, engine.elapsed().as_millis() as u64);
    Ok(PassedRun { counters: engine.counters.clone(), checks: engine.checks.clone(), fingerprint })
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
    /// The counters of the runs that passed.
    pub counters: Counters,
    /// The checks of the runs that passed.
    pub checks: Checks,
    /// The runs that failed, in the order of their seeds.
    pub failures: Vec<FailedRun>,
}

/// Runs `seeds` on `threads` threads, and calls `on_failure` as soon as a run fails. No further
/// seed begins once `failures_max` runs have failed.
pub fn run_seeds(
    seeds: Range<u64>,
    options: RunOptions,
    threads: usize,
    failures_max: usize,
    on_failure: impl Fn(&FailedRun) + Sync,
) -> Campaign {
    let seeds = Mutex::new(seeds);
    let next_seed = || seeds.lock().next();
    let campaign = Mutex::new(Campaign::default());

    let work = || {
        while let Some(seed) = next_seed() {
            let result = run_seed(seed, options).inspect_err(&on_failure);

            let mut campaign = campaign.lock();
            match result {
                Ok(passed) => {
                    campaign.counters.merge(&passed.counters);
                    campaign.checks.merge(&passed.checks);
                }
                Err(failed) => campaign.failures.push(failed),
            }
            if campaign.failures.len() >= failures_max {
                *seeds.lock() = Range::default();
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });

    let mut campaign = campaign.into_inner();
    campaign.failures.sort_by_key(|failure| failure.seed);
    campaign
}
