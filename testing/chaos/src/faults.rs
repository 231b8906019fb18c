//! Injects a sequence of faults that is determined by a seed.

mod directories;
mod members;
mod replicas;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use oarlock_processes::{Process, Signal};

use crate::cluster::{Cluster, stopped_cleanly};
use crate::disk::can_mount;
use crate::network::{Network, find_program};

/// How long a node may take to exit after SIGTERM or after a disk error.
const STOPS_WITHIN: Duration = Duration::from_secs(10);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum FaultKind {
    /// Kill one node, a majority, or all nodes with SIGKILL, and restart them.
    Kill,
    /// Stop one node, a majority, or all nodes with SIGTERM, and restart them.
    Stop,
    /// Pause nodes with SIGSTOP, and resume them later. A paused node sees its clock jump.
    Pause,
    /// Split the nodes into two sides that cannot reach each other.
    Partition,
    /// Cut the link between two nodes. Both can still reach all other nodes.
    Pair,
    /// Drop either all incoming or all outgoing peer traffic of one node.
    OneWay,
    /// Slow down the links of one node.
    Slow,
    /// Reset the connections between two nodes.
    Reset,
    /// Make a node's disk syncs fail. The node must exit with an error.
    Sync,
    /// Fill disks for a while. Needs permission to mount. One round in three then uses small
    /// in-memory file systems for this fault.
    Full,
    /// Replace a node with a new one, or add a new node and then remove another. Needs namespaces.
    Members,
    /// Disconnect one node from all nodes and clients. The node may be killed meanwhile, so that
    /// its connections never close. Needs namespaces.
    Unplug,
    /// Delete a stopped node's data directory, and then replace the node. Needs namespaces.
    Lose,
    /// Start a node from an older copy of its data directory, and then replace the node. Needs
    /// namespaces.
    SetBack,
    /// Start two nodes with each other's data directories. Both must refuse to start.
    Swap,
    /// Restart a node without the directories of some groups. Needs --groups.
    LoseGroup,
    /// Keep a node down until its replicas have been rebuilt on other nodes. Then remove, replace
    /// or restart it. Needs --replicas.
    Vanish,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 17] = [
        Self::Kill,
        Self::Stop,
        Self::Pause,
        Self::Partition,
        Self::Pair,
        Self::OneWay,
        Self::Slow,
        Self::Reset,
        Self::Sync,
        Self::Full,
        Self::Members,
        Self::Unplug,
        Self::Lose,
        Self::SetBack,
        Self::Swap,
        Self::LoseGroup,
        Self::Vanish,
    ];

    /// The name in reports and on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::Pair => "pair",
            Self::OneWay => "one-way",
            Self::Slow => "slow",
            Self::Reset => "reset",
            Self::Sync => "sync",
            Self::Full => "full",
            Self::Members => "members",
            Self::Unplug => "unplug",
            Self::Lose => "lose",
            Self::SetBack => "set-back",
            Self::Swap => "swap",
            Self::LoseGroup => "lose-group",
            Self::Vanish => "vanish",
        }
    }

    /// Whether the fault involves two nodes.
    pub(crate) fn needs_two_nodes(self) -> bool {
        matches!(
            self,
            Self::Partition | Self::Pair | Self::OneWay | Self::Slow | Self::Reset | Self::Swap
        )
    }

    /// Whether the fault makes a new node join the cluster.
    pub(crate) fn needs_new_node(self) -> bool {
        matches!(self, Self::Members | Self::Lose | Self::SetBack)
    }

    /// Whether a node's replicas may be lost permanently.
    pub(crate) fn destroys_data(self) -> bool {
        matches!(self, Self::Lose | Self::SetBack | Self::LoseGroup | Self::Vanish)
    }

    /// Whether this machine can inject the fault on `network`. `dir` is the campaign's directory.
    pub(crate) fn is_possible(self, dir: &Path, network: &Network) -> bool {
        match self {
            Self::Sync => find_program("strace").is_some(),
            Self::Full => can_mount(dir),
            // These faults need network namespaces, because their traffic would bypass the proxies. Nodes connect to a
            // new member at the address in the cluster's configuration, and clients always connect directly to a node.
            Self::Members | Self::Unplug | Self::Lose | Self::SetBack => {
                *network == Network::Namespaces
            }
            _ => true,
        }
    }
}

/// The faults of one round.
pub(crate) struct Faults<'a> {
    pub(crate) kinds: Vec<FaultKind>,
    pub(crate) has_groups: bool,
    pub(crate) rng: Rng,
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) counts: BTreeMap<FaultKind, u64>,
    /// A message for each misbehaviour of a node.
    pub(crate) failures: Vec<String>,
}

impl Faults<'_> {
    /// Injects and heals one fault at a time, until `deadline`.
    pub(crate) fn run(&mut self, deadline: Instant) -> anyhow::Result<()> {
        while Instant::now() < deadline && !self.kinds.is_empty() {
            self.sleep_millis(200, 1500);
            let kind = self.kinds[self.rng.usize(..self.kinds.len())];
            if kind.needs_new_node() && self.cluster.unused_id().is_none() {
                // Node ids are never reused, and this round has used them all.
                self.kinds.retain(|kind| !kind.needs_new_node());
                continue;
            }

            if self.has_groups && kind.destroys_data() && !self.may_destroy_data() {
                continue;
            }

            *self.counts.entry(kind).or_default() += 1;
            match kind {
                FaultKind::Kill => self.kill()?,
                FaultKind::Stop => self.stop()?,
                FaultKind::Pause => self.pause(),
                FaultKind::Partition => self.partition()?,
                FaultKind::Pair => self.pair()?,
                FaultKind::OneWay => self.one_way()?,
                FaultKind::Slow => self.slow()?,
                FaultKind::Reset => self.reset()?,
                FaultKind::Sync => self.fail_sync()?,
                FaultKind::Full => self.fill()?,
                FaultKind::Members => self.change_members()?,
                FaultKind::Unplug => self.unplug()?,
                FaultKind::Lose => self.lose_directory()?,
                FaultKind::SetBack => self.roll_back_directory()?,
                FaultKind::Swap => self.swap_directories()?,
                FaultKind::LoseGroup => self.lose_groups()?,
                FaultKind::Vanish => self.vanish()?,
            }

            self.cluster.links.heal()?;
            for id in self.cluster.exited_nodes() {
                self.failures
                    .push(format!("node {id} exited unexpectedly (after {})", kind.name()));
                self.cluster.start_node(id)?;
            }
        }
        Ok(())
    }

    fn sleep_millis(&mut self, from_ms: u64, to_ms: u64) {
        thread::sleep(Duration::from_millis(self.rng.u64(from_ms..=to_ms)));
    }

    /// Waits while links are cut. One wait in eight is long enough for the nodes' connections to
    /// time out.
    fn wait_while_cut(&mut self) {
        if self.rng.u32(..8) == 0 {
            self.sleep_millis(5000, 9000);
        } else {
            self.sleep_millis(300, 4000);
        }
    }

    fn random_node(&mut self) -> usize {
        let ids: Vec<usize> = self.cluster.ids().collect();
        ids[self.rng.usize(..ids.len())]
    }

    /// Chooses the victims of a fault: usually one node, sometimes a majority, and rarely all
    /// nodes.
    fn random_nodes(&mut self) -> Vec<usize> {
        let mut ids: Vec<usize> = self.cluster.ids().collect();
        self.rng.shuffle(&mut ids);
        let count = match self.rng.u32(..10) {
            0..7 => 1,
            7..9 => ids.len() / 2 + 1,
            _ => ids.len(),
        };
        ids.truncate(count);
        ids
    }

    fn kill(&mut self) -> anyhow::Result<()> {
        let victims = self.random_nodes();
        for &id in &victims {
            self.cluster.nodes.kill(id);
        }
        for id in victims {
            self.sleep_millis(0, 1500);
            self.cluster.start_node(id)?;
        }
        Ok(())
    }

    fn stop(&mut self) -> anyhow::Result<()> {
        let victims = self.random_nodes();
        for &id in &victims {
            self.cluster.nodes.signal(id, Signal::TERM);
        }
        for id in victims {
            match self.cluster.nodes.wait_for_exit(id, STOPS_WITHIN)? {
                Some(status) if stopped_cleanly(status) => {}
                Some(status) => self.failures.push(format!("node {id} stopped with {status}")),
                None => {
                    let late = format!("node {id} does not stop within {STOPS_WITHIN:?}");
                    self.failures.push(late);
                    self.cluster.nodes.kill(id);
                }
            }
            self.sleep_millis(0, 1500);
            self.cluster.start_node(id)?;
        }
        Ok(())
    }

    fn pause(&mut self) {
        let victims = self.random_nodes();
        for &id in &victims {
            self.cluster.nodes.signal(id, Signal::STOP);
        }
        self.sleep_millis(100, 3000);
        for &id in &victims {
            self.cluster.nodes.signal(id, Signal::CONT);
        }
    }

    fn partition(&mut self) -> anyhow::Result<()> {
        let mut ids: Vec<usize> = self.cluster.ids().collect();
        self.rng.shuffle(&mut ids);
        let (some, others) = ids.split_at(self.rng.usize(1..ids.len().max(2)));
        let pairs = some.iter().flat_map(|&one| others.iter().map(move |&other| (one, other)));
        self.cluster.links.cut(&both_ways(pairs))?;
        self.wait_while_cut();
        Ok(())
    }

    fn pair(&mut self) -> anyhow::Result<()> {
        let pair = self.random_pair();
        self.cluster.links.cut(&both_ways([pair]))?;
        self.wait_while_cut();
        Ok(())
    }

    fn one_way(&mut self) -> anyhow::Result<()> {
        let node = self.random_node();
        let hears = self.rng.bool();
        let others = self.cluster.ids().filter(|&other| other != node);
        let links: Vec<_> =
            others.map(|other| if hears { (node, other) } else { (other, node) }).collect();
        self.cluster.links.cut(&links)?;
        self.wait_while_cut();
        Ok(())
    }

    fn slow(&mut self) -> anyhow::Result<()> {
        let node = self.random_node();
        let delay = Duration::from_millis(self.rng.u64(2..=120));
        let others = self.cluster.ids().filter(|&other| other != node);
        self.cluster.links.slow(&both_ways(others.map(|other| (node, other))), delay)?;
        self.sleep_millis(500, 4000);
        Ok(())
    }

    fn unplug(&mut self) -> anyhow::Result<()> {
        let node = self.random_node();
        self.cluster.links.unplug(node)?;
        let dies = self.rng.bool();
        if dies {
            self.sleep_millis(0, 500);
            self.cluster.nodes.kill(node);
        }
        self.wait_while_cut();
        self.cluster.links.heal()?;
        self.cluster.start_node(node)
    }

    fn reset(&mut self) -> anyhow::Result<()> {
        let (one, other) = self.random_pair();
        self.cluster.links.reset(one, other)
    }

    fn fill(&mut self) -> anyhow::Result<()> {
        let victims = self.random_nodes();
        for &id in &victims {
            self.cluster.disks[id - 1].fill()?;
        }
        self.sleep_millis(500, 5000);
        victims.iter().try_for_each(|&id| self.cluster.disks[id - 1].empty())
    }

    fn random_pair(&mut self) -> (usize, usize) {
        let mut ids: Vec<usize> = self.cluster.ids().collect();
        self.rng.shuffle(&mut ids);
        (ids[0], ids[1])
    }

    /// Makes every sync of one node fail. The node must exit by itself, with an error.
    fn fail_sync(&mut self) -> anyhow::Result<()> {
        let id = self.random_node();
        let Some(pid) = self.cluster.nodes.process(id).map(Process::id) else { return Ok(()) };
        let strace = fail_syncs_of(pid)?;
        let end = self.cluster.nodes.wait_for_exit(id, STOPS_WITHIN)?;
        drop(strace);
        match end {
            Some(status) if status.success() => {
                self.failures.push(format!("node {id} exited with 0 although its syncs failed"));
            }
            Some(_) => {}
            // The node may have had nothing to write, and so never synced.
            None => self.cluster.nodes.kill(id),
        }
        self.sleep_millis(0, 1000);
        self.cluster.start_node(id)
    }
}

/// Returns the links in both directions for each pair of nodes.
fn both_ways(pairs: impl IntoIterator<Item = (usize, usize)>) -> Vec<(usize, usize)> {
    pairs.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}

fn fail_syncs_of(pid: u32) -> anyhow::Result<Process> {
    let pid = pid.to_string();
    let mut strace = Command::new("strace");
    strace
        .args(["-f", "-qq", "-o"])
        .arg(Path::new("/dev/null"))
        .args(["-e", "trace=fdatasync,fsync,pwritev2"])
        .args(["-e", "inject=fdatasync,fsync,pwritev2:error=EIO", "-p", &pid])
        .stdin(Stdio::null())
        .stderr(Stdio::null());
    Process::spawn(&mut strace)
}
