//! `oarlock-sim`: runs seeds and campaigns, replays and reduces one seed, and tests the simulations with mutants.

mod campaign;
mod mutation;
mod reduction;

use std::env;
use std::process::{self, ExitCode};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use anyhow::{Context, ensure};
use clap::{Args, Parser, Subcommand};
use oarlock_kernel::CountingAllocator;
use oarlock_simulation::{
    Counter, FailedRun, Features, Mutant, RunOptions, Subject, Violation, run_nodes_and_exit,
    run_seed, run_seeds,
};
use signal_hook::consts::SIGPIPE;

/// Lets the simulation of whole nodes check the memory of each host.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Deterministic simulation of Oarlock, in virtual time.
#[derive(Parser)]
#[command(name = "oarlock-sim")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run many seeds of a Raft cluster under faults.
    Run(RunArguments),
    /// Run many seeds of a Raft cluster that is upgraded under faults.
    Upgrade(RunArguments),
    /// Run many seeds of a cluster with several groups, in which nodes join and leave while the
    /// controller places replicas and migrates slots.
    #[command(aliases = ["shards", "moves"])]
    Placement(RunArguments),
    /// Run many seeds of whole nodes with Redis clients, on a simulated operating system.
    Nodes(RunArguments),
    /// Run random seeds of whole nodes on all cores for a given time, and print what they have covered. Fails if a seed
    /// fails, or if two workloads, or a workload and a fault, never ran together.
    Campaign(campaign::Arguments),
    /// Reduce a failing seed of the `nodes` simulation to fewer features that fail in the same way.
    Reduce(reduction::Arguments),
    /// Run one seed of the `nodes` simulation. The other commands start this as a child process.
    #[command(hide = true)]
    SeedOfNodes {
        seed: u64,
        #[arg(long)]
        features: Features,
        #[arg(long)]
        mutant: Option<Mutant>,
        #[arg(long)]
        show: bool,
    },
    /// Run one seed and print every event.
    Replay {
        /// The seed to run.
        seed: u64,
        /// Upgrade the cluster during the run.
        #[arg(long)]
        upgrade: bool,
        /// Simulate a cluster with several groups, replica placement and slot migration.
        #[arg(long, aliases = ["shards", "moves"], conflicts_with = "upgrade")]
        placement: bool,
        /// Simulate whole nodes.
        #[arg(long, conflicts_with_all = ["upgrade", "placement"])]
        nodes: bool,
        /// With --nodes: use these features instead of the ones that the seed selects.
        #[arg(long, requires = "nodes", value_name = "NAME,...")]
        features: Option<Features>,
        /// Enable this planted bug.
        #[arg(long, alias = "mistake")]
        mutant: Option<Mutant>,
    },
    /// Enable each planted bug in turn, and print the first seed that finds it. Fails if a bug is
    /// not found.
    #[command(alias = "museum")]
    Mutants(mutation::Arguments),
}

#[derive(Args)]
struct RunArguments {
    /// How many seeds to run.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// How many seeds run at once. 0 means one for each core.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Stop after this many seeds have failed.
    #[arg(long, default_value_t = 10)]
    failures: usize,
    /// For `nodes` only: use these features instead of the ones that each seed selects.
    #[arg(long, value_name = "NAME,...")]
    features: Option<Features>,
    /// Enable this planted bug.
    #[arg(long, alias = "mistake")]
    mutant: Option<Mutant>,
    /// Print every event. The seeds then run one at a time.
    #[arg(long)]
    show: bool,
}

fn main() -> ExitCode {
    // Rust ignores SIGPIPE, so `println!` would panic in `oarlock-sim replay 1 | head`.
    signal_hook::flag::register_conditional_default(SIGPIPE, Arc::new(AtomicBool::new(true)))
        .expect("SIGPIPE may have a handler");

    let passed = match Arguments::parse().command {
        Command::Run(arguments) => run(Subject::Cluster, &arguments),
        Command::Upgrade(arguments) => run(Subject::Upgrade, &arguments),
        Command::Placement(arguments) => run(Subject::Placement, &arguments),
        Command::Nodes(arguments) => run(Subject::Nodes, &arguments),
        Command::Campaign(arguments) => Ok(campaign::run(&arguments)),
        Command::Reduce(arguments) => reduction::run(&arguments),
        Command::SeedOfNodes { seed, features, mutant, show } => {
            run_nodes_and_exit(seed, features, mutant, show)
        }
        Command::Replay { seed, upgrade, placement, nodes, features, mutant } => {
            let subject = match () {
                () if upgrade => Subject::Upgrade,
                () if placement => Subject::Placement,
                () if nodes => Subject::Nodes,
                () => Subject::Cluster,
            };
            with_mutant(RunOptions { subject, mutant, features, show: true }, |options| {
                replay(seed, options)
            })
        }
        Command::Mutants(arguments) => mutation::run(&arguments),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Calls `command` with the mutant (planted bug) of `options` switched on, and returns whether the command passed. Some
/// mutants are switched on by an environment variable. For those, this program starts itself again with that variable
/// set.
fn with_mutant(
    options: RunOptions,
    command: impl FnOnce(RunOptions) -> bool,
) -> anyhow::Result<bool> {
    let Some(mutant) = options.mutant else { return Ok(command(options)) };
    let subject = Subject::of(mutant);
    ensure!(subject == options.subject, "{mutant} is a mutant of the {subject:?} simulation");

    let features = options.features.or(RunOptions::with_mutant(mutant).features);
    let options = RunOptions { features, ..options };

    match mutant.environment() {
        Some((variable, value)) if env::var(variable).as_ref() != Ok(&value) => {
            let status = process::Command::new(env::current_exe()?)
                .args(env::args_os().skip(1))
                .env(variable, value)
                .status()
                .context("cannot start this program again")?;
            Ok(status.success())
        }
        _ => Ok(command(options)),
    }
}

fn run(subject: Subject, arguments: &RunArguments) -> anyhow::Result<bool> {
    let RunArguments { seeds, from, threads, failures, features, mutant, show } = *arguments;
    ensure!(
        features.is_none() || subject == Subject::Nodes,
        "only the command `nodes` takes --features"
    );
    let end = from.checked_add(seeds).context("the last seed is too large: give a lower --from")?;
    let seeds = from..end;
    let threads = match threads {
        _ if show => 1,
        0 => std::thread::available_parallelism()?.get(),
        threads => threads,
    };

    with_mutant(RunOptions { subject, mutant, features, show }, |options| {
        let began = Instant::now();
        let campaign = run_seeds(seeds, options, threads, |campaign, failed| {
            if let Some(failed) = failed {
                print_violations(failed, options);
            }
            campaign.failures.len() < failures
        });

        for &invariant in subject.invariants() {
            let checks = campaign.checks.of(invariant);
            println!("{checks:>12} checks of invariant {} ({invariant:?})", invariant.number());
        }
        print!("{}", campaign.counters);
        let passed = campaign.counters.get(Counter::Seeds);
        let failed = campaign.failures.len();
        let known = match campaign.expected_failures.len() {
            0 => String::new(),
            count => format!(" {count} met known bugs,"),
        };
        println!("{passed} seeds passed, {failed} failed,{known} in {:.1?}", began.elapsed());
        failed == 0
    })
}

fn print_violations(failed: &FailedRun, options: RunOptions) {
    for Violation { message, known_bug } in &failed.violations {
        match known_bug {
            // `mutation` parses this line.
            None => println!("seed {}: {message}", failed.seed),
            Some(bug) => println!("known bug in seed {} ({}): {message}", failed.seed, bug.summary),
        }
    }
    if options.subject == Subject::Nodes {
        println!("  with the features {}", options.features_of(failed.seed));
    }
}

fn replay(seed: u64, options: RunOptions) -> bool {
    match run_seed(seed, options) {
        Ok(passed) => {
            println!("{}trace {:016x}", passed.counters, passed.fingerprint);
            true
        }
        Err(failed) => {
            let events = failed.counters.get(Counter::Events);
            for violation in &failed.violations {
                println!("seed {seed} fails after {events} events: {}", violation.message);
            }
            println!("trace {:016x}", failed.fingerprint);
            false
        }
    }
}
