//! Three nodes on this machine, each of which runs the old or the new program.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use oarlock_shards::node::group_dirs;
use redis::Commands as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::clients::connect;
use crate::round::member;

pub(super) const IDS: [u16; 3] = [1, 2, 3];

/// How long any step may take, and how often its end is checked for.
const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Snapshots come about once a second under load, and seldom from the clock's ticks alone.
const SNAPSHOT_LOG_BYTES: &str = "262144";

/// With two groups, these keys are in different ones.
const PROBE_KEYS: [&str; 2] = ["{a}probe", "{b}probe"];

/// How a node is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Build {
    Old,
    /// The new program with `--hold-level 1`.
    Holding,
    New,
}

/// Dropping this value kills the nodes.
pub(super) struct Nodes {
    old: PathBuf,
    new: PathBuf,
    dir: PathBuf,
    port: u16,
    groups: u64,
    running: BTreeMap<u16, Child>,
}

impl Nodes {
    pub(super) fn new(old: &Path, new: &Path, dir: &Path, port: u16) -> Self {
        let [old, new, dir] = [old, new, dir].map(Path::to_owned);
        Self { old, new, dir, port, groups: 1, running: BTreeMap::new() }
    }

    /// Makes a cluster of `groups` groups, with the old program alone.
    pub(super) fn bootstrap(&mut self, groups: u64) -> anyhow::Result<()> {
        IDS.into_iter().try_for_each(|id| self.spawn(id, Build::Old))?;
        self.wait_until_all_serve()?;
        while self.groups < groups {
            self.ask(&self.old, 1, &["group", "add"])?;
            self.groups += 1;
        }
        self.wait_until_all_serve()
    }

    pub(super) fn client_addr(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + id - 1).into()
    }

    fn peer_addr(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + id + 2).into()
    }

    fn dir_of(&self, id: u16) -> PathBuf {
        self.dir.join(format!("node-{id}"))
    }

    fn log_of(&self, id: u16) -> PathBuf {
        self.dir.join(format!("node-{id}.log"))
    }

    fn spawn(&mut self, id: u16, build: Build) -> anyhow::Result<()> {
        let program = if build == Build::Old { &self.old } else { &self.new };
        let mut command = Command::new(program);
        command.args(["serve", "--stop-with-stdin", "--id", &id.to_string()]);
        command.arg("--dir").arg(self.dir_of(id));
        command.args(["--client-addr", &self.client_addr(id).to_string()]);
        command.args(["--peer-addr", &self.peer_addr(id).to_string()]);
        for other in IDS.into_iter().filter(|other| *other != id) {
            let addrs = format!("{other}={}/{}", self.peer_addr(other), self.client_addr(other));
            command.args(["--peer", &addrs]);
        }
        command.args(["--snapshot-log-bytes", SNAPSHOT_LOG_BYTES]);
        if build == Build::Holding {
            command.args(["--hold-level", "1"]);
        }

        let log = OpenOptions::new().create(true).append(true).open(self.log_of(id))?;
        command.env("RUST_LOG", "info,LEAD=debug,SNAP=debug");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().with_context(|| format!("cannot run {}", program.display()))?;
        self.running.insert(id, child);
        Ok(())
    }

    /// Starts node `id`, and waits until it has caught up.
    pub(super) fn start(&mut self, id: u16, build: Build) -> anyhow::Result<()> {
        self.spawn(id, build)?;
        self.wait_until_all_serve()?;

        let status = self.status(id)?;
        let committed = IDS.map(|id| member(&status, id.into())["commit_index"].as_u64());
        self.wait_for("the node catches up", |nodes| {
            let applied = member(&nodes.status(id)?, id.into())["last_applied"].as_u64();
            Ok(committed.iter().all(|committed| applied >= *committed))
        })
    }

    /// Stops node `id` as an operator does, and waits until the others serve.
    pub(super) fn stop(&mut self, id: u16) -> anyhow::Result<()> {
        let mut child = self.running.remove(&id).context("the node does not run")?;
        // `wait` would close the node's input, and the node would not transfer its leadership.
        let _input = child.stdin.take();
        kill_process(Pid::from_child(&child), Signal::TERM)?;
        let status = child.wait()?;
        ensure!(status.success(), "node {id} has stopped with {status}");
        self.wait_until_all_serve()
    }

    fn wait_until_all_serve(&mut self) -> anyhow::Result<()> {
        self.wait_for("all running nodes take writes", |nodes| {
            let serves = |&id: &u16| {
                let Ok(mut redis) = connect(nodes.client_addr(id)) else { return false };
                PROBE_KEYS.iter().all(|key| redis.set::<_, _, ()>(key, "").is_ok())
            };
            Ok(nodes.running.keys().all(serves))
        })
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
        for dir in self.running.keys().map(|&id| self.dir_of(id)) {
            for dir in group_dirs(&dir).into_values().chain([dir]) {
                let files = fs::read_dir(dir)?.flatten().map(|entry| entry.path());
                newest.push(files.filter(is_snapshot).max());
            }
        }
        Ok(newest)
    }

    /// How many snapshots node `id` has received, according to its log.
    pub(super) fn snapshots_installed(&self, id: u16) -> anyhow::Result<u64> {
        Ok(fs::read_to_string(self.log_of(id))?.matches(" installs ").count() as u64)
    }

    /// Waits until node `id` has received a snapshot for each group, beyond the count `before`.
    pub(super) fn wait_for_installs(&mut self, id: u16, before: u64) -> anyhow::Result<()> {
        self.wait_for("the node receives snapshots", |nodes| {
            Ok(nodes.snapshots_installed(id)? >= before + nodes.groups)
        })
    }

    pub(super) fn wait_for_level(&mut self, level: u64) -> anyhow::Result<()> {
        self.wait_for("the level rises", |nodes| Ok(nodes.check_level(level).is_ok()))
    }

    /// Checks that each node, old or new, reports `level` for all groups.
    pub(super) fn check_level(&self, level: u64) -> anyhow::Result<()> {
        for id in IDS {
            let found = &self.status(id)?["group_levels"];
            let is_right = (1..=self.groups).all(|group| found[group.to_string()] == level);
            ensure!(is_right, "node {id} reports the levels {found}, and not {level}");
        }
        Ok(())
    }

    /// Makes a backup of each node at the same time, and returns their directories.
    pub(super) fn back_up_each(&self) -> anyhow::Result<Vec<PathBuf>> {
        let back_up = |id| {
            let dir = self.dir.join(format!("backup-{id}"));
            self.ask(&self.new, id, &["backup", &dir.to_string_lossy()])?;
            Ok(dir)
        };
        thread::scope(|scope| {
            let threads = IDS.map(|id| scope.spawn(move || back_up(id)));
            threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
        })
    }

    fn status(&self, id: u16) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.ask(&self.new, id, &["status", "--json"])?)?)
    }

    /// Runs a command of `program` against node `id`, and returns its output.
    fn ask(&self, program: &Path, id: u16, args: &[&str]) -> anyhow::Result<Vec<u8>> {
        let mut command = Command::new(program);
        let output =
            command.args(args).args(["--addr", &self.client_addr(id).to_string()]).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{}` at node {id}: {error}", args.join(" "));
        Ok(output.stdout)
    }

    /// Polls until `is_reached`. Fails at once if a node ends by itself.
    fn wait_for(
        &mut self,
        what: &str,
        is_reached: impl Fn(&Self) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for (id, child) in &mut self.running {
                if let Some(status) = child.try_wait()? {
                    bail!("node {id} has ended by itself, with {status}");
                }
            }
            if is_reached(self)? {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "not within {PATIENCE:?}: {what}");
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            // These fail only if the node has ended already.
            drop(child.kill());
            drop(child.wait());
        }
    }
}
