//! `oarlock-sim`: runs seeds, replays one seed, and tests the simulations with mutants.

mod mutation;

use std::env;
use std::process::{self, ExitCode};
use std::time::Instant;

use anyhow::{Context, ensure};
use clap::{Args, Parser, Subcommand};
use oarlock_simulation::{
    Counter, Mutant, RunOptions, Subject, run_nodes_and_exit, run_seed, run_seeds,
};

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
    /// Run many seeds of nodes that come and go, on which the controller places groups and moves slots.
    #[command(aliases = ["shards", "moves"])]
    Placement(RunArguments),
    /// Run many seeds of whole nodes with Redis clients, on a simulated operating system.
    Nodes(RunArguments),
    /// The process in which one seed of whole nodes runs.
    #[command(hide = true)]
    SeedOfNodes {
        seed: u64,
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
        /// Simulate nodes on which the controller places groups and moves slots.
        #[arg(long, aliases = ["shards", "moves"], conflicts_with = "upgrade")]
        placement: bool,
        /// Simulate whole nodes.
        #[arg(long, conflicts_with_all = ["upgrade", "placement"])]
        nodes: bool,
        /// Switch this bug on.
        #[arg(long, alias = "mistake")]
        mutant: Option<Mutant>,
    },
    /// Switch on each planted bug in turn, and print the first seed that finds it. Fails if a bug
    /// is not found.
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
    /// How many seeds run at once.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Stop after this many seeds have failed.
    #[arg(long, default_value_t = 10)]
    failures: usize,
    /// Switch this bug on.
    #[arg(long, alias = "mistake")]
    mutant: Option<Mutant>,
    /// Print every event. The seeds then run one at a time.
    #[arg(long)]
    show: bool,
}

fn main() -> ExitCode {
    let passed = match Arguments::parse().command {
        Command::Run(arguments) => run(Subject::Cluster, &arguments),
        Command::Upgrade(arguments) => run(Subject::Upgrade, &arguments),
        Command::Placement(arguments) => run(Subject::Placement, &arguments),
        Command::Nodes(arguments) => run(Subject::Nodes, &arguments),
        Command::SeedOfNodes { seed, mutant, show } => run_nodes_and_exit(seed, mutant, show),
        Command::Replay { seed, upgrade, placement, nodes, mutant } => {
            let subject = match () {
                () if upgrade => Subject::Upgrade,
                () if placement => Subject::Placement,
                () if nodes => Subject::Nodes,
                () => Subject::Cluster,
            };
            with_mutant(RunOptions { subject, mutant, show: true }, |options| replay(seed, options))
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

/// Calls `command` with the mutant of `options` active, and returns whether it passed. If the mutant
/// needs an environment variable, this program starts itself again with that variable.
fn with_mutant(
    options: RunOptions,
    command: impl FnOnce(RunOptions) -> bool,
) -> anyhow::Result<bool> {
    let Some(mutant) = options.mutant else { return Ok(command(options)) };
    let subject = Subject::of(mutant);
    ensure!(subject == options.subject, "{mutant} is a mutant of the {subject:?} simulation");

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
    let RunArguments { seeds, from, threads, failures, mutant, show } = *arguments;
    let seeds = from..from.saturating_add(seeds);
    let threads = if show { 1 } else { threads };

    with_mutant(RunOptions { subject, mutant, show }, |options| {
        let began = Instant::now();
        // `mutation` parses this line.
        let campaign = run_seeds(seeds, options, threads, failures, |failure| {
            println!("seed {}: {}", failure.seed, failure.message);
        });

        for &invariant in subject.invariants() {
            let checks = campaign.checks.of(invariant);
            println!("{checks:>12} checks of invariant {} ({invariant:?})", invariant.number());
        }
        print!("{}", campaign.counters);
        let passed = campaign.counters.get(Counter::Seeds);
        let failed = campaign.failures.len();
        println!("{passed} seeds passed, {failed} failed, in {:.1?}", began.elapsed());
        failed == 0
    })
}

fn replay(seed: u64, options: RunOptions) -> bool {
    match run_seed(seed, options) {
        Ok(passed) => {
            println!("{}trace {:016x}", passed.counters, passed.fingerprint);
            true
        }
        Err(failed) => {
            println!("seed {seed} fails after {} events: {}", failed.events, failed.message);
            println!("trace {:016x}", failed.fingerprint);
            false
        }
    }
}
