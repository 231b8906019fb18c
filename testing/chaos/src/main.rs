//! `oarlock-chaos`: runs a campaign or another scenario from the command line.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Parser as _;
use oarlock_chaos::{
    Campaign, FaultKind, Lifecycle, NetworkChoice, Overload, Start, Upgrade, choose, find_binary,
};

/// Run clusters of real processes under faults, and check what their clients saw.
///
/// A round that fails prints its seed and keeps its directory: the nodes' logs and data, and a
/// diagram of the history if the linearizability check failed. The exit code is 1 if any round
/// failed.
#[derive(clap::Parser)]
#[command(after_help = "\
Examples:
  oarlock-chaos --minutes 2                  a short campaign
  oarlock-chaos --minutes 60 --nodes 5       an hour with five nodes
  oarlock-chaos --seed 7 --minutes 0         repeat the round with seed 7
  oarlock-chaos --faults kill,one-way        these faults only
  oarlock-chaos --groups --replicas 3        three replicas of each group
  oarlock-chaos upgrade ./oarlock-0.5.0      a rolling upgrade from that program
  oarlock-chaos lifecycle --runs 20          automatic bootstrap and membership changes
  oarlock-chaos overload fill                more data than the nodes' memory holds")]
struct Args {
    /// How long to run, in minutes. At least one round is always run.
    #[arg(long, default_value = "2", value_name = "M")]
    minutes: f64,
    /// The seed of the first round. Each later round adds 1 to it [default: random].
    #[arg(long, global = true, value_name = "S")]
    seed: Option<u64>,
    /// The number of nodes. By default, each round's seed chooses three or five.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: Option<u8>,
    /// How long faults are injected in each round, in seconds.
    #[arg(long, default_value = "40", value_name = "S")]
    round_seconds: u64,
    /// The faults to choose from [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// Continuously add and remove groups and move slots, and cancel some of these changes.
    #[arg(long)]
    groups: bool,
    /// With --groups: the number of replicas of each group. The cluster then has five or six nodes
    /// by default.
    #[arg(long, requires = "groups", value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    replicas: Option<u8>,
    /// The kind of network between the nodes.
    #[arg(long, value_enum, default_value = "auto")]
    network: NetworkChoice,
    /// The `oarlock` program [default: the one in the same directory as this program].
    #[arg(long, global = true, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The directory for the clusters' files. The files of failed rounds are kept there.
    #[arg(long, global = true, default_value = "chaos-data", value_name = "DIR")]
    dir: PathBuf,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Do a rolling upgrade of three nodes under load, including a downgrade. Runs first with one
    /// group, and then with two.
    Upgrade {
        /// The `oarlock` program of the earlier release.
        old: PathBuf,
        /// The first of the six ports on 127.0.0.1 that the nodes use.
        #[arg(long, default_value_t = 7301, value_parser = clap::value_parser!(u16).range(1..65_000))]
        port: u16,
    },
    /// Start three nodes with the same command line, wipe one, grow to five nodes and shrink to
    /// three, all under load. A run with an odd seed has two groups.
    Lifecycle {
        /// How many runs to make, with successive seeds.
        #[arg(long, default_value_t = 1, value_name = "N")]
        runs: u64,
        /// The nodes' peer port, on 127.0.1.11 to 127.0.1.15. Their client port is 100 lower.
        #[arg(long, default_value_t = 7501, value_parser = clap::value_parser!(u16).range(1124..))]
        port: u16,
    },
    /// Run nodes under `ulimit -d`, overload them, kill them all, and check that they recover.
    Overload(Overload),
}

fn upgrade(old: &Path, new: &Path, dir: &Path, port: u16) -> anyhow::Result<()> {
    let old =
        old.canonicalize().with_context(|| format!("cannot find the program {}", old.display()))?;
    for groups in [1, 2] {
        println!("groups: {groups}");
        let dir = dir.join(format!("upgrade-{groups}"));
        Upgrade { old: old.clone(), new: new.to_owned(), dir, groups, port }.run()?;
    }
    Ok(())
}

fn lifecycles(
    binary: &Path,
    dir: &Path,
    first_seed: u64,
    runs: u64,
    port: u16,
) -> anyhow::Result<()> {
    for seed in (0..runs).map(|run| first_seed.wrapping_add(run)) {
        let dir = dir.join(format!("lifecycle-{seed}"));
        let groups = 1 + seed % 2;
        println!("{}", Lifecycle { binary: binary.to_owned(), dir, seed, groups, port }.run()?);
    }
    Ok(())
}

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    ensure!(
        args.minutes.is_finite() && args.minutes >= 0.0,
        "--minutes {}: expected a number of minutes, 0 or more",
        args.minutes
    );
    let binary = find_binary(args.binary.clone())?;
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1 << 32));
    match &args.command {
        None => return campaign(args, binary, seed),
        Some(Command::Upgrade { old, port }) => upgrade(old, &binary, &args.dir, *port)?,
        Some(Command::Lifecycle { runs, port }) => {
            lifecycles(&binary, &args.dir, seed, *runs, *port)?;
        }
        Some(Command::Overload(overload)) => overload.run(&binary, &args.dir.join("overload"))?,
    }
    Ok(ExitCode::SUCCESS)
}

fn campaign(args: Args, binary: PathBuf, seed: u64) -> anyhow::Result<ExitCode> {
    let network = match choose(args.network)? {
        Start::Here(network) => network,
        Start::Again(mut command) => {
            let error = command.args(std::env::args_os().skip(1)).exec();
            return Err(error).context("cannot restart this program in new namespaces");
        }
    };
    let kinds = if args.faults.is_empty() { FaultKind::ALL.to_vec() } else { args.faults };
    let summary = Campaign {
        binary,
        dir: args.dir,
        seed,
        nodes: args.nodes.map(usize::from),
        round: Duration::from_secs(args.round_seconds),
        duration: Duration::from_secs_f64(args.minutes * 60.0),
        kinds,
        groups: args.groups,
        replicas: args.replicas,
        network,
    }
    .run()?;
    println!("{summary}");
    Ok(if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
