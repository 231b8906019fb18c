//! Three nodes on this machine, each of which runs the old or the new program.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use oarlock_processes::{Cluster, Polling, Program, member_status};
use oarlock_shards::node::group_dirs;
use redis::Commands as _;

use crate::clients::connect;

pub(super) const IDS: [usize; 3] = [1, 2, 3];

/// The timeout of each step.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const POLLING: Polling = Polling::within(WAIT_TIMEOUT).every(Duration::from_millis(50));

/// The log size at which a node takes a snapshot. With this value, a node takes about one snapshot per second under
/// load. An idle node rarely takes one, although its log still grows by the entries that advance the replicated clock.
const SNAPSHOT_LOG_BYTES: usize = 256 << 10;

/// The most log that a leader may keep although its snapshot covers those entries. A leader keeps them so that a
/// follower that is down can catch up without a snapshot.
const KEPT_LOG_BYTES_MAX: usize = 3 * SNAPSHOT_LOG_BYTES;

/// With two groups, these keys are in different groups.
const PROBE_KEYS: [&str; 2] = ["{a}probe", "{b}probe"];

/// How a node is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Build {
    Old,
    /// The new program, with `--hold-level` set to the old program's feature level. That keeps the cluster from raising
    /// its level, so a downgrade is still possible.
    Holding,
    New,
}

/// Dropping this value kills the nodes.
pub(super) struct Nodes {
    /// Subcommands that are run through this cluster use the new program.
    pub(super) cluster: Cluster,
    old: Program,
    /// The highest feature level of the old program. It is known after the bootstrap.
    pub(super) old_level: u64,
    groups: u64,
}

impl Nodes {
    /// The nodes' client ports begin at `port`, and their peer ports follow.
    pub(super) fn new(old: &Path, new: &Path, dir: &Path, port: u16) -> Self {
        let mut cluster = Cluster::new(Program::new(new), dir);
        let count = IDS.len() as u16;
        cluster.place_on_ports(count, port, count);
        Self { cluster, old: Program::new(old), old_level: 1, groups: 1 }
    }

    /// Bootstraps a cluster with `groups` groups, in which all nodes run the old program.
    pub(super) fn bootstrap(&mut self, groups: u64) -> anyhow::Result<()> {
        IDS.into_iter().try_for_each(|id| self.spawn(id, Build::Old))?;
        self.wait_until_all_serve()?;
        self.old_level = self.highest_level()?;
        while self.groups < groups {
            self.old.ask(self.cluster.client_addr(1), &["group", "add"])?;
            self.groups += 1;
        }
        self.wait_until_all_serve()
    }

    /// The highest feature level of the program that node 1 runs.
    pub(super) fn highest_level(&self) -> anyhow::Result<u64> {
        let mut redis = connect(self.cluster.client_addr(1))?;
        let info: redis::InfoDict = redis::cmd("INFO").query(&mut redis)?;
        info.get("raft_highest_level").context("INFO has no raft_highest_level")
    }

    fn spawn(&mut self, id: usize, build: Build) -> anyhow::Result<()> {
        let mut serve = self.cluster.serve(id).peers(IDS.len(), |other| self.cluster.addrs(other));
        serve = serve.flag("--snapshot-log-bytes", SNAPSHOT_LOG_BYTES);
        if build == Build::Holding {
            serve = serve.flag("--hold-level", self.old_level);
        }

        let program = if build == Build::Old { &self.old } else { &self.cluster.program };
        let mut command = serve.command(program.command());
        command.env("RUST_LOG", "info,LEAD=debug,SNAP=debug");
        self.cluster.start(id, command)
    }

    /// Starts node `id`, and waits until it has caught up.
    pub(super) fn start(&mut self, id: usize, build: Build) -> anyhow::Result<()> {
        self.spawn(id, build)?;
        self.wait_until_all_serve()?;

        let status = self.cluster.status(id)?;
        let committed = IDS.map(|id| member_status(&status, id)["commit_index"].as_u64());
        self.wait_for("the node catches up", |nodes| {
            let applied = member_status(&nodes.cluster.status(id)?, id)["last_applied"].as_u64();
            Ok(committed.iter().all(|committed| applied >= *committed))
        })
    }

    /// Stops node `id` as an operator does, and waits until the others serve.
    pub(super) fn stop(&mut self, id: usize) -> anyhow::Result<()> {
        self.cluster.terminate(id)?;
        self.wait_until_all_serve()
    }

    fn wait_until_all_serve(&mut self) -> anyhow::Result<()> {
        self.wait_for("all running nodes take writes", |nodes| {
            let serves = |id| {
                let Ok(mut redis) = connect(nodes.cluster.client_addr(id)) else { return false };
                PROBE_KEYS.iter().all(|key| redis.set::<_, _, ()>(key, "").is_ok())
            };
            Ok(nodes.cluster.running().into_iter().all(serves))
        })
    }

    /// Writes enough data that each group compacts the entries that a stopped node needs.
    pub(super) fn compact_past_stopped_node(&mut self) -> anyhow::Result<()> {
        let node = self.cluster.running().into_iter().next().context("no node runs")?;
        let mut redis = connect(self.cluster.client_addr(node))?;
        for key in PROBE_KEYS {
            let () = redis.set(key, "x".repeat(KEPT_LOG_BYTES_MAX + 1))?;
        }
        self.wait_for_snapshots()
    }

    /// Waits until each group of each running node has a snapshot that was begun after this call.
    pub(super) fn wait_for_snapshots(&mut self) -> anyhow::Result<()> {
        // The first new snapshot may have been begun earlier.
        for _ in 0..2 {
            let before = self.newest_snapshots()?;
            self.wait_for("new snapshots", |nodes| {
                Ok(nodes.newest_snapshots()?.iter().zip(&before).all(|(now, before)| now > before))
            })?;
        }
        Ok(())
    }

    /// The name of the newest snapshot of each group of each running node.
    fn newest_snapshots(&self) -> anyhow::Result<Vec<Option<PathBuf>>> {
        let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|end| end == "snap");
        let mut newest = Vec::new();
        for dir in self.cluster.running().into_iter().map(|id| self.cluster.dir_of(id)) {
            for dir in group_dirs(&dir).into_values().chain([dir]) {
                let files = fs::read_dir(dir)?.flatten().map(|entry| entry.path());
                newest.push(files.filter(is_snapshot).max());
            }
        }
        Ok(newest)
    }

    /// How many snapshots node `id` has received, according to its log.
    pub(super) fn snapshots_installed(&self, id: usize) -> u64 {
        self.cluster.log(id).text().matches(" installs ").count() as u64
    }

    /// Waits until node `id` has installed a snapshot from the leader of each group. `before` is the node's count of
    /// installed snapshots before this step.
    pub(super) fn wait_for_installs(&mut self, id: usize, before: u64) -> anyhow::Result<()> {
        self.wait_for("the node receives snapshots", |nodes| {
            Ok(nodes.snapshots_installed(id) >= before + nodes.groups)
        })
    }

    pub(super) fn wait_for_level(&mut self, level: u64) -> anyhow::Result<()> {
        self.wait_for("the level rises", |nodes| Ok(nodes.check_level(level).is_ok()))
    }

    /// Checks that each node, old or new, reports `level` for all groups.
    pub(super) fn check_level(&self, level: u64) -> anyhow::Result<()> {
        for id in IDS {
            let found = &self.cluster.full_status(id)?["group_levels"];
            let is_right = (1..=self.groups).all(|group| found[group.to_string()] == level);
            ensure!(is_right, "node {id} reports the levels {found}, and not {level}");
        }
        Ok(())
    }

    /// Makes a backup of each node at the same time, and returns their directories.
    pub(super) fn back_up_each(&self) -> anyhow::Result<Vec<PathBuf>> {
        let back_up = |id| {
            let dir = self.cluster.dir().join(format!("backup-{id}"));
            self.cluster.ask(id, &["backup", &dir.to_string_lossy()])?;
            Ok(dir)
        };
        thread::scope(|scope| {
            let threads = IDS.map(|id| scope.spawn(move || back_up(id)));
            threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
        })
    }

    /// Polls until `is_reached`. Fails at once if a node exits unexpectedly.
    fn wait_for(
        &mut self,
        what: &str,
        is_reached: impl Fn(&Self) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let mut look = || {
            self.cluster.check_running()?;
            Ok(is_reached(self)?.then_some(()))
        };
        let outcome = POLLING.find(|| look().transpose());
        outcome.with_context(|| format!("not within {WAIT_TIMEOUT:?}: {what}"))?
    }
}
