//! Tests a rolling upgrade from the real program of an earlier release, under load and including a
//! downgrade.
//!
//! The old and the new version each lead the cluster for a while, and each sends a snapshot to a node that runs the
//! other version. The run fails if a client gets an error outside a failover, an acknowledged write is missing, two
//! nodes have different states, or the feature level is raised too early or not at all.

mod nodes;
mod states;
mod writers;

use std::path::{Path, PathBuf};
use std::thread;

use anyhow::bail;

use crate::scenario::{self, Scenario};
use nodes::{Build, IDS, Nodes};
use writers::{EXPIRED_AFTER, Load, WRITERS, Writer};

/// The nodes' states are compared by backing up each node. If a node takes a snapshot between those backups, they may
/// not be comparable. This is the maximum number of attempts.
const COMPARISONS_MAX: usize = 3;

/// The parameters of a rolling upgrade of three nodes.
#[derive(Clone, Debug)]
pub struct Upgrade {
    /// The program of the earlier release.
    pub old: PathBuf,
    /// The program under test.
    pub new: PathBuf,
    /// A new directory for the nodes' data and logs. It is removed after a success.
    pub dir: PathBuf,
    /// The number of groups.
    pub groups: u64,
    /// The first of the six ports on 127.0.0.1 that the nodes use.
    pub port: u16,
}

impl Upgrade {
    /// Runs the upgrade, and prints a line for each step.
    pub fn run(&self) -> anyhow::Result<()> {
        scenario::run(self, &self.dir)
    }
}

impl Scenario for Upgrade {
    type Report = ();

    fn name(&self) -> String {
        "the upgrade".to_owned()
    }

    fn play(&self, dir: &Path) -> anyhow::Result<()> {
        let mut nodes = Nodes::new(&self.old, &self.new, dir, self.port);
        nodes.bootstrap(self.groups)?;

        let load = Load::default();
        let addrs = IDS.map(|id| nodes.cluster.client_addr(id));
        let writers = thread::scope(|scope| {
            let load = &load;
            let spawn = |number| scope.spawn(move || Writer::new(number, addrs).run(load));
            let threads: Vec<_> = (0..WRITERS).map(spawn).collect();

            let outcome = Steps { nodes: &mut nodes, load }.run();
            load.stop();
            let join = |thread: thread::ScopedJoinHandle<'_, _>| thread.join().expect("no panic");
            outcome.map(|()| threads.into_iter().map(join).collect::<Vec<Writer>>())
        })?;

        println!("{}", writers::check(&writers)?);
        Ok(())
    }
}

/// The operator's steps, while the writers work.
struct Steps<'a> {
    nodes: &'a mut Nodes,
    load: &'a Load,
}

impl Steps<'_> {
    fn run(&mut self) -> anyhow::Result<()> {
        self.restart_with_snapshot(1, Build::Holding)?;
        println!("an old leader has sent its snapshot to a new node");
        self.restart(2, Build::New)?;
        self.restart_with_snapshot(3, Build::Old)?;
        println!("a new leader has sent its snapshot to an old node");
        self.check(self.nodes.old_level)?;

        self.restart(3, Build::New)?;
        println!("all nodes are new, and node 1 holds the level");
        self.check(self.nodes.old_level)?;

        self.restart(2, Build::Old)?;
        self.restart(3, Build::Old)?;
        self.restart_with_snapshot(1, Build::New)?;
        println!("two nodes were downgraded, and one of them leads");
        self.check(self.nodes.old_level)?;

        self.restart(2, Build::New)?;
        self.restart(3, Build::New)?;
        let new_level = self.nodes.highest_level()?;
        self.nodes.wait_for_level(new_level)?;
        self.restart_with_snapshot(1, Build::New)?;
        println!("all nodes are new, and none holds the level");
        self.check(new_level)
    }

    fn restart(&mut self, id: usize, build: Build) -> anyhow::Result<()> {
        self.load.during_failover(|| self.nodes.stop(id))?;
        self.load.during_failover(|| self.nodes.start(id, build))
    }

    /// Keeps node `id` down until the other two have compacted the entries that it needs, so that
    /// it must receive a snapshot when it restarts.
    fn restart_with_snapshot(&mut self, id: usize, build: Build) -> anyhow::Result<()> {
        self.load.during_failover(|| self.nodes.stop(id))?;
        self.nodes.compact_past_stopped_node()?;

        let before = self.nodes.snapshots_installed(id);
        self.load.during_failover(|| self.nodes.start(id, build))?;
        self.nodes.wait_for_installs(id, before)
    }

    /// Checks that all groups are at `level`, and that all nodes have the same state.
    fn check(&mut self, level: u64) -> anyhow::Result<()> {
        // Wait until every node has taken a new snapshot. Each snapshot then holds a state that the node's own version
        // has computed, so the comparison can reveal differences between the versions.
        self.nodes.wait_for_snapshots()?;
        self.nodes.check_level(level)?;

        for _ in 0..COMPARISONS_MAX {
            let backups = self.load.paused(|| {
                // Let the keys with a short TTL expire before the backups. Each expiry adds a log entry, which could
                // trigger a snapshot between two backups.
                thread::sleep(EXPIRED_AFTER);
                self.nodes.back_up_each()
            })?;
            let bytes = states::check_equal(&backups)?;
            backups.iter().try_for_each(std::fs::remove_dir_all)?;

            if let Some(bytes) = bytes {
                println!("  level {level}; the three states are equal, {bytes} bytes each");
                return Ok(());
            }
        }
        bail!("the nodes keep taking snapshots while no client writes")
    }
}
