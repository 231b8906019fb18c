//! Gives nodes with little memory more data and work than they can hold.

mod fill;
mod nodes;
mod restart;
mod worst;

use std::path::Path;
use std::time::Duration;

use crate::scenario::{self, Scenario};
use nodes::{Nodes, Setup};

/// The parameters of an overload, as its command line gives them.
#[derive(Clone, Debug, clap::Args)]
pub struct Overload {
    #[command(subcommand)]
    load: Load,
    /// The `ulimit -d` of each node. 0 means no limit.
    #[arg(long, default_value_t = 512, value_name = "MIB", global = true)]
    memory: u64,
    /// The number of nodes.
    #[arg(long = "nodes", value_name = "NODES", default_value_t = 3, global = true, value_parser = clap::value_parser!(u16).range(1..=9))]
    node_count: u16,
    /// The client port of node 1. The nodes use twenty consecutive ports, starting with this one.
    #[arg(long, default_value_t = 7201, global = true, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
}

#[derive(Clone, Debug, clap::Subcommand)]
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
    /// Send the ordinary commands that use the most memory: first each kind alone, and then all
    /// kinds at once.
    Worst {
        /// How long to run, in seconds.
        #[arg(long, default_value_t = 600)]
        seconds: u32,
        /// How many groups the cluster has.
        #[arg(long, default_value_t = 1)]
        groups: u16,
        /// Send only this kind, such as "scripts". It may be given several times.
        #[arg(long = "kind", value_name = "NAME", value_parser = worst::kind_names())]
        kinds: Vec<String>,
    },
    /// Write small keys that expire, kill all nodes periodically, and time each restart.
    Restart {
        /// The number of keys to write.
        #[arg(long, default_value_t = 5_000_000)]
        keys: usize,
        /// How many times the nodes are killed during the load. They are killed once more after
        /// running scripts that never finish.
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
        kills: u16,
    },
}

impl Overload {
    /// Overloads nodes of the program `binary`, and prints a line for each step. The new directory
    /// `dir` is removed after a success.
    pub fn run(&self, binary: &Path, dir: &Path) -> anyhow::Result<()> {
        scenario::run(&Run { overload: self, binary }, dir)
    }
}

/// One overload scenario, with the program under test.
struct Run<'a> {
    overload: &'a Overload,
    binary: &'a Path,
}

impl Scenario for Run<'_> {
    type Report = ();

    fn name(&self) -> String {
        "the overload".to_owned()
    }

    fn play(&self, dir: &Path) -> anyhow::Result<()> {
        let Overload { ref load, memory, node_count, port } = *self.overload;
        let setup = Setup { binary: self.binary, dir, count: node_count, port, memory_mib: memory };
        let mut nodes = Nodes::start(setup)?;
        match *load {
            Load::Fill { data, value_bytes } => {
                fill::run(&mut nodes, data << 20, value_bytes as usize)
            }
            Load::Worst { seconds, groups, ref kinds } => {
                worst::run(&mut nodes, Duration::from_secs(seconds.into()), groups, kinds)
            }
            Load::Restart { keys, kills } => restart::run(&mut nodes, keys, kills.into()),
        }
    }
}
