//! The cluster of a round: its members, the links between its nodes, and their disks.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::Context as _;
use oarlock_processes::{Addrs, Program, Serve, Signal};

use crate::disk::SmallDisk;
use crate::network::{Links, Network};

/// The name of an optional file in a round's directory. If the file exists, the nodes authenticate each other with the
/// shared secret in it.
pub(crate) const SECRET_FILE: &str = "secret";

/// How long the test waits for the cluster to reach an expected state after a fault has ended. Each wait gets this much
/// time.
pub(crate) const RECOVERS_WITHIN: Duration = Duration::from_secs(30);
/// The nodes' `--replace-after`. The longer cuts and pauses exceed it.
const REPLACE_AFTER: &str = "3s";
const ZONES: usize = 3;

/// Whether a node stopped cleanly after SIGTERM. A node that has only just started may be killed by
/// the signal, because it has not installed its handler yet.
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
    /// Whether each group has replicas on only some of the nodes.
    pub(crate) is_placed: bool,
    pub(crate) has_zones: bool,
}

/// A cluster under test. Dropping it kills its processes.
pub(crate) struct Cluster {
    /// All past, present and possible members.
    pub(crate) nodes: oarlock_processes::Cluster,
    binary: PathBuf,
    /// The ids of the nodes that have ever been started.
    used_ids: BTreeSet<usize>,
    layout: Layout,
    /// The ids of the current members.
    members: Vec<usize>,
    /// One small disk for each node; empty if the nodes use the machine's disk.
    pub(crate) disks: Vec<SmallDisk>,
    pub(crate) links: Box<dyn Links>,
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
        let links = network.connect(initial_voters + spares, dir)?;
        let mounts = ids.clone().filter(|_| small_disks);
        let disks = mounts.map(|id| SmallDisk::mount(&dir.join(format!("node-{id}"))));
        let disks = disks.collect::<anyhow::Result<_>>()?;

        let mut nodes = oarlock_processes::Cluster::new(Program::new(binary), dir);
        for id in ids {
            nodes.place(id, Addrs { client: links.client_addr(id), peer: links.peer_addr(id) });
        }

        let members: Vec<usize> = (1..=initial_voters).collect();
        let binary = binary.to_owned();
        let used_ids = BTreeSet::new();
        let mut cluster = Self { nodes, binary, used_ids, layout, members, disks, links };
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
        self.nodes.ids().into_iter().map(|id| self.client_addr(id)).collect()
    }

    /// The id of a node that has never been started.
    pub(crate) fn unused_id(&self) -> Option<usize> {
        self.nodes.ids().into_iter().find(|id| !self.used_ids.contains(id))
    }

    /// Records that node `id` has become a member.
    pub(crate) fn add_member(&mut self, id: usize) {
        self.members.push(id);
    }

    /// Records that node `id` is no longer a member.
    pub(crate) fn remove_member(&mut self, id: usize) {
        self.members.retain(|&member| member != id);
    }

    pub(crate) fn client_addr(&self, id: usize) -> SocketAddr {
        self.nodes.client_addr(id)
    }

    pub(crate) fn dir_of(&self, id: usize) -> PathBuf {
        self.nodes.dir_of(id).join("data")
    }

    pub(crate) fn zone_of(&self, id: usize) -> Option<String> {
        self.layout.has_zones.then(|| format!("zone-{}", id % ZONES))
    }

    /// Starts a node, unless it is up.
    pub(crate) fn start_node(&mut self, id: usize) -> anyhow::Result<()> {
        if self.nodes.process(id).is_some() {
            return Ok(());
        }

        let mut serve =
            Serve::new(id, &self.dir_of(id), self.nodes.addrs(id)).flag("--cluster-id", 7);
        if self.layout.is_placed {
            serve = serve.flag("--replace-after", REPLACE_AFTER);
        }
        if let Some(zone) = self.zone_of(id) {
            serve = serve.flag("--zone", zone);
        }
        let secret = self.nodes.dir().join(SECRET_FILE);
        if secret.exists() {
            serve = serve.flag("--secret-file", secret.display());
        }
        if id <= self.layout.initial_voters {
            serve = serve.peers(self.layout.initial_voters, |other| self.links.address(id, other));
        } else {
            let joined = self.ids().next().context("a cluster has members")?;
            serve = serve.flag("--join", self.client_addr(joined));
        }

        self.used_ids.insert(id);
        self.nodes.start(id, serve.command(self.links.launch(id, &self.binary)))
    }

    /// The nodes that have exited since the last check.
    pub(crate) fn exited_nodes(&mut self) -> Vec<usize> {
        self.nodes.running().into_iter().filter(|&id| self.nodes.has_exited(id)).collect()
    }

    /// Sends SIGTERM to all members and waits. Returns a message for each that does not stop
    /// cleanly.
    pub(crate) fn stop(&mut self, limit: Duration) -> anyhow::Result<Vec<String>> {
        for id in self.ids() {
            self.nodes.signal(id, Signal::TERM);
        }
        let mut failures = Vec::new();
        for id in self.ids() {
            match self.nodes.wait_for_exit(id, limit)? {
                Some(status) if stopped_cleanly(status) => {}
                Some(status) => failures.push(format!("node {id} stopped with {status}")),
                None => failures.push(format!("node {id} did not stop within {limit:?}")),
            }
        }
        Ok(failures)
    }

    /// Asks node `id` for the status of Raft group 1, which holds the cluster's membership. Returns JSON null if the
    /// node does not answer.
    pub(crate) fn status(&self, id: usize) -> serde_json::Value {
        self.nodes.status(id).unwrap_or_default()
    }
}
