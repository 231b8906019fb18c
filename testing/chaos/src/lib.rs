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
//! A round is one of four scenarios, which one runner plays (`scenario.rs`). The others have no faults
//! of the network:
//! - [`Upgrade`]: a rolling upgrade from an earlier release.
//! - [`Lifecycle`]: nodes with one command line bootstrap, replace, grow and shrink.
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
    /// The seed of the first round; each round after it has the next one.
    pub seed: u64,
    /// How many nodes a cluster has; `None` lets each round's seed choose three or five, and with
    /// `replicas` five or six.
    pub nodes: Option<usize>,
    /// How long faults go on in a round.
    pub round: Duration,
    /// No round begins after this.
    pub duration: Duration,
    /// The faults to choose from; those that this machine cannot make are left out.
    pub kinds: Vec<FaultKind>,
    /// Whether groups are added and removed during the faults.
    pub groups: bool,
    /// With `groups`: how many replicas each group has, if not one on every node.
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
