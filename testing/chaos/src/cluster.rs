//! The nodes of a round, each a process of its own.

use std::fs::OpenOptions;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::disk::SmallDisk;
use crate::network::{Links, Network};

/// If a round's directory has this file, its nodes use it as their shared secret.
pub(crate) const SECRET_FILE: &str = "secret";

/// The time limit for each thing that is demanded of a healed cluster.
pub(crate) const RECOVERS_WITHIN: Duration = Duration::from_secs(30);
/// The nodes' `--replace-after`. The longer cuts and pauses exceed it.
const REPLACE_AFTER: &str = "3s";
const ZONES: usize = 3;
/// How often a process is polled for its exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether a node stopped cleanly after SIGTERM. A node that has only just started may die of the
/// signal, because it has no handler yet.
pub(crate) fn stopped_cleanly(status: ExitStatus) -> bool {
    status.success() || status.signal() == Some(Signal::TERM.as_raw())
}

/// The nodes that a cluster starts with.
#[derive(Clone, Copy, Default)]
pub(crate) struct Layout {
    /// How many nodes bootstrap the cluster. The others join it later.
    pub(crate) initial_voters: usize,
    /// How many more nodes may join.
    pub(crate) spares: usize,
    /// Whether each node gets its own small file system.
    pub(crate) small_disks: bool,
    /// Whether the groups will be placed on some of the nodes.
    pub(crate) is_placed: bool,
    pub(crate) has_zones: bool,
}

/// A cluster under test. Dropping it kills its processes.
pub(crate) struct Cluster {
    binary: PathBuf,
    dir: PathBuf,
    /// All past, present and possible members. Node 1 is at index 0.
    nodes: Vec<Node>,
    layout: Layout,
    /// The ids of the current members.
    members: Vec<usize>,
    /// One small disk for each node; empty if the nodes use the machine's disk.
    pub(crate) disks: Vec<SmallDisk>,
    pub(crate) links: Box<dyn Links>,
}

#[derive(Default)]
struct Node {
    child: Option<Child>,
    was_started: bool,
}

impl Cluster {
    /// Starts the initial voters, numbered from 1, with their data in `dir`.
    pub(crate) fn start(
        binary: &Path,
        dir: &Path,
        layout: Layout,
        network: &Network,
    ) -> anyhow::Result<Self> {
        let Layout { initial_voters, spares, small_disks, .. } = layout;
        let ids = 1..=initial_voters + spares;
        let nodes = ids.clone().map(|_| Node::default()).collect();
        let links = network.connect(initial_voters + spares, dir)?;
        let mounts = ids.clone().filter(|_| small_disks);
        let disks = mounts.map(|id| SmallDisk::mount(&dir.join(format!("node-{id}"))));
        let disks = disks.collect::<anyhow::Result<_>>()?;

        let members: Vec<usize> = (1..=initial_voters).collect();
        let binary = binary.to_owned();
        let dir = dir.to_owned();
        let mut cluster = Self { binary, dir, nodes, layout, members, disks, links };
        for id in cluster.ids() {
            cluster.start_node(id)?;
        }
        Ok(cluster)
    }

    /// The ids of the current members.
    pub(crate) fn ids(&self) -> std::vec::IntoIter<usize> {
        self.members.clone().into_iter()
    }

    /// The client addresses of all nodes, members or not.
    pub(crate) fn client_addrs(&self) -> Vec<SocketAddr> {
        (1..=self.nodes.len()).map(|id| self.client_addr(id)).collect()
    }

    /// The id of a node that has never been started.
    pub(crate) fn unused_id(&self) -> Option<usize> {
        let unused = |id: &usize| !self.nodes[id - 1].was_started;
        (1..=self.nodes.len()).find(unused)
    }

    /// From now on `id` is a member.
    pub(crate) fn add_member(&mut self, id: usize) {
        self.members.push(id);
    }

    /// From now on `id` is no member any more.
    pub(crate) fn remove_member(&mut self, id: usize) {
        self.members.retain(|&member| member != id);
    }

    pub(crate) fn client_addr(&self, id: usize) -> SocketAddr {
        self.links.client_addr(id)
    }

    pub(crate) fn dir_of(&self, id: usize) -> PathBuf {
        self.dir.join(format!("node-{id}")).join("data")
    }

    pub(crate) fn zone_of(&self, id: usize) -> Option<String> {
        self.layout.has_zones.then(|| format!("zone-{}", id % ZONES))
    }

    /// The program under test.
    pub(crate) fn binary(&self) -> &Path {
        &self.binary
    }

    /// Starts a node that does not run.
    pub(crate) fn start_node(&mut self, id: usize) -> anyhow::Result<()> {
        if self.nodes[id - 1].child.is_some() {
            return Ok(());
        }

        let mut command = self.links.launch(id, &self.binary);
        command.args(["serve", "--stop-with-stdin", "--cluster-id", "7", "--id", &id.to_string()]);
        command.arg("--dir").arg(self.dir_of(id));
        command.args(["--client-addr", &self.links.client_addr(id).to_string()]);
        command.args(["--peer-addr", &self.links.peer_addr(id).to_string()]);
        if self.layout.is_placed {
            command.args(["--replace-after", REPLACE_AFTER]);
        }
        command.args(self.zone_of(id).map(|zone| format!("--zone={zone}")));
        let secret = self.dir.join(SECRET_FILE);
        if secret.exists() {
            command.arg("--secret-file").arg(secret);
        }
        if id <= self.layout.initial_voters {
            for other in (1..=self.layout.initial_voters).filter(|&other| other != id) {
                command.args(["--peer", &format!("{other}={}", self.links.address(id, other))]);
            }
        } else {
            let joined = self.ids().next().context("a cluster has members")?;
            command.args(["--join", &self.client_addr(joined).to_string()]);
        }

        let log = OpenOptions::new().create(true).append(true).open(self.log_of(id))?;
        // The pipe closes when this process ends, so a node never outlives its campaign.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().with_context(|| format!("{}", self.binary.display()))?;
        self.nodes[id - 1] = Node { child: Some(child), was_started: true };
        Ok(())
    }

    /// The file that receives a node's standard error.
    pub(crate) fn log_of(&self, id: usize) -> PathBuf {
        self.dir.join(format!("node-{id}.log"))
    }

    /// The process of a node, if it runs.
    pub(crate) fn pid(&self, id: usize) -> Option<u32> {
        self.nodes[id - 1].child.as_ref().map(Child::id)
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, id: usize) {
        if let Some(mut child) = self.nodes[id - 1].child.take() {
            // Fails only if it has ended already, and then there is nothing to kill.
            drop(child.kill());
            drop(child.wait());
        }
    }

    /// Sends a signal to a node, if it runs.
    pub(crate) fn signal(&self, id: usize, signal: Signal) {
        if let Some(child) = &self.nodes[id - 1].child {
            // Fails only if it has ended already.
            _ = kill_process(Pid::from_child(child), signal);
        }
    }

    /// Waits up to `limit` for a node to exit, and marks it as down. `None` if it is still running.
    pub(crate) fn wait_for_exit(
        &mut self,
        id: usize,
        limit: Duration,
    ) -> anyhow::Result<Option<ExitStatus>> {
        let deadline = Instant::now() + limit;
        loop {
            let Some(child) = &mut self.nodes[id - 1].child else { bail!("node {id} is down") };
            if let Some(status) = child.try_wait()? {
                self.nodes[id - 1].child = None;
                return Ok(Some(status));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether a node has exited since the last look. It is then marked as down.
    pub(crate) fn has_exited(&mut self, id: usize) -> anyhow::Result<bool> {
        let Some(child) = &mut self.nodes[id - 1].child else { return Ok(false) };
        let ended = child.try_wait()?.is_some();
        if ended {
            self.nodes[id - 1].child = None;
        }
        Ok(ended)
    }

    /// The nodes that have exited since the last look.
    pub(crate) fn exited_nodes(&mut self) -> anyhow::Result<Vec<usize>> {
        let mut exited_nodes = Vec::new();
        for id in 1..=self.nodes.len() {
            if self.has_exited(id)? {
                exited_nodes.push(id);
            }
        }
        Ok(exited_nodes)
    }

    /// Sends SIGTERM to all members and waits. Returns a message for each that does not stop
    /// cleanly.
    pub(crate) fn stop(&mut self, limit: Duration) -> anyhow::Result<Vec<String>> {
        for id in self.ids() {
            self.signal(id, Signal::TERM);
        }
        let mut failures = Vec::new();
        for id in self.ids() {
            match self.wait_for_exit(id, limit)? {
                Some(status) if stopped_cleanly(status) => {}
                Some(status) => failures.push(format!("node {id} stopped with {status}")),
                None => failures.push(format!("node {id} did not stop within {limit:?}")),
            }
        }
        Ok(failures)
    }

    /// The output of `oarlock status --json` at a node; null if the node does not answer.
    pub(crate) fn status(&self, id: usize) -> anyhow::Result<serde_json::Value> {
        let addr = self.client_addr(id).to_string();
        let output = self.program(&["status", "--json", "--addr", &addr])?;
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Runs the program under test to its end.
    pub(crate) fn program(&self, args: &[&str]) -> anyhow::Result<Output> {
        Ok(self.spawn(args)?.wait_with_output()?)
    }

    /// Starts the program under test, without waiting for it.
    pub(crate) fn spawn(&self, args: &[&str]) -> anyhow::Result<Child> {
        let mut command = Command::new(&self.binary);
        command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().with_context(|| format!("{} {}", self.binary.display(), args.join(" ")))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (1..=self.nodes.len()).for_each(|id| self.kill(id));
    }
}
