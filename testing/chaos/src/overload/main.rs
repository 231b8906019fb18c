//! `oarlock-overload`: nodes with little memory, under more data and work than they can hold.

mod fill;
mod nodes;
mod restart;
mod worst;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser as _;

use nodes::{Nodes, Setup};

/// Run nodes under `ulimit -d`, overload them, kill them all, and check that they serve again.
///
/// The exit code is 1 if a node ends by itself or a value is lost. The nodes' logs and data are then
/// kept.
#[derive(clap::Parser)]
struct Args {
    #[command(subcommand)]
    load: Load,
    /// The `ulimit -d` of each node; 0 sets none.
    #[arg(long, default_value_t = 512, value_name = "MIB", global = true)]
    memory: u64,
    /// How many nodes.
    #[arg(long, default_value_t = 3, global = true, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// The client port of node 1. The nodes use the twenty ports from here.
    #[arg(long, default_value_t = 7201, global = true, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
    /// The `oarlock` program [default: the one beside this program].
    #[arg(long, value_name = "FILE", global = true)]
    binary: Option<PathBuf>,
    /// A new directory for the nodes, which need up to three times their data on the disk.
    #[arg(long, default_value = "overload-data", value_name = "DIR", global = true)]
    dir: PathBuf,
}

#[derive(clap::Subcommand)]
enum Load {
    /// Write more values than memory holds, and read them all after the restart.
    Fill {
        /// The size of all values together.
        #[arg(long, default_value_t = 4096, value_name = "MIB")]
        data: usize,
        /// The size of each value.
        #[arg(long, default_value_t = 64 << 10, value_parser = clap::value_parser!(u32).range(16..=4 << 20))]
        value_bytes: u32,
    },
    /// Send the ordinary commands that take the most memory: each kind alone, and all at once.
    Worst {
        /// For how long.
        #[arg(long, default_value_t = 600)]
        seconds: u32,
        /// How many groups the cluster has.
        #[arg(long, default_value_t = 1)]
        groups: u16,
        /// Send only this kind, such as "scripts". It may be given several times.
        #[arg(long = "kind", value_name = "NAME", value_parser = worst::kind_names())]
        kinds: Vec<String>,
    },
    /// Write small keys that expire, kill all nodes now and then, and time each restart.
    Restart {
        /// How many keys.
        #[arg(long, default_value_t = 5_000_000)]
        keys: usize,
        /// How often the nodes are killed during the load. They are killed once more after scripts.
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
        kills: u16,
    },
}

fn main() -> anyhow::Result<()> {
    let Args { load, memory, nodes, port, binary, dir } = Args::parse();
    let binary = match binary {
        Some(binary) => binary,
        None => std::env::current_exe()?.with_file_name("oarlock"),
    };
    let binary = binary.canonicalize().with_context(|| {
        let path = binary.display();
        format!("{path}: build it (`cargo build --release`), or name it with --binary")
    })?;
    std::fs::create_dir(&dir)
        .with_context(|| format!("{}: remove it, or name another with --dir", dir.display()))?;

    let setup = Setup { binary, dir: dir.clone(), count: nodes, port, memory_mib: memory };
    let mut nodes = Nodes::start(setup)?;
    match load {
        Load::Fill { data, value_bytes } => fill::run(&mut nodes, data << 20, value_bytes as usize),
        Load::Worst { seconds, groups, kinds } => {
            worst::run(&mut nodes, Duration::from_secs(seconds.into()), groups, &kinds)
        }
        Load::Restart { keys, kills } => restart::run(&mut nodes, keys, kills.into()),
    }?;

    drop(nodes);
    Ok(std::fs::remove_dir_all(dir)?)
}
