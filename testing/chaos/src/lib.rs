//! Chaos testing on real processes: clusters of `oarlock serve` run over TCP under faults, while
//! clients record their operations.
//!
//! A campaign is a sequence of rounds. Each round starts a new cluster, injects faults while
//! clients work, heals everything, and then checks:
//! - Every node accepts writes again, and all nodes apply the same log.
//! - No acknowledged write is missing, and the clients' history is linearizable.
//! - No job of a queue is lost or invented, and subscribers saw one order without a gap.
//! - With several groups: every change ends, and each group has its replicas.
//! - Every node stops when told to, and its log passes `oarlock log verify`.
//!
//! The round's seed decides the faults and their times, but not the scheduling of threads and
//! processes.
//!
//! Where possible, each node has its own network namespace (`network/namespaces.rs`). Elsewhere all
//! traffic between nodes passes through proxies (`network/proxies.rs`). Both can cut a link in one
//! direction or in both, and slow it down.
//!
//! A round is one of four scenarios, which share the runner in `scenario.rs`. The other three
//! inject no network faults:
//! - [`Upgrade`]: a rolling upgrade from an earlier release.
//! - [`Lifecycle`]: nodes with identical command lines bootstrap a cluster, replace a node, and
//!   grow and shrink the cluster.
//! - [`Overload`]: nodes with little memory get more data and work than they can hold.

mod checks;
mod clients;
mod cluster;
mod disk;
mod faults;
mod groups;
mod lifecycle;
mod network;
mod outage;
mod overload;
mod queues;
mod record;
mod round;
mod scenario;
mod summary;
mod upgrade;

use std::path::PathBuf;
use std::time::{Duration, Instant};

pub use faults::FaultKind;
pub use lifecycle::Lifecycle;
pub use network::{Network, NetworkChoice, Start, choose};
pub use outage::recover_from_outage;
pub use overload::Overload;
pub use scenario::find_binary;
pub use summary::Summary;
pub use upgrade::Upgrade;

/// The parameters of a campaign.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The program under test.
    pub binary: PathBuf,
    /// The directory for the rounds' clusters. The files of a failed round stay there.
    pub dir: PathBuf,
    /// The seed of the first round. Each later round adds 1 to it.
    pub seed: u64,
    /// The number of nodes. With `None`, each round's seed chooses three or five, or five or six if
    /// `replicas` is set.
    pub nodes: Option<usize>,
    /// How long faults are injected in a round.
    pub round: Duration,
    /// No new round starts after the campaign has run for this long.
    pub duration: Duration,
    /// The faults to choose from; those that this machine cannot inject are left out.
    pub kinds: Vec<FaultKind>,
    /// Whether groups are added and removed during the faults.
    pub groups: bool,
    /// The number of replicas of each Raft group. With `None`, each group has a replica on every node. This applies
    /// only if `groups` is set.
    pub replicas: Option<u8>,
    /// The kind of network between the nodes.
    pub network: Network,
}

impl Campaign {
    /// Runs the campaign, and prints one line for each round.
    pub fn run(&self) -> anyhow::Result<Summary> {
        let began = Instant::now();
        println!("network: {}", self.network);
        let mut summary = Summary::on(&self.network);
        let mut seed = self.seed;
        while summary.rounds == 0 || began.elapsed() < self.duration {
            let report = round::run(self, seed)?;
            println!("{report}");
            summary.add(&report);
            seed = seed.wrapping_add(1);
        }
        summary.took = began.elapsed();
        Ok(summary)
    }
}
