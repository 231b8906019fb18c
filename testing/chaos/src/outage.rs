//! Measures how long a cluster takes to recover from an outage of its whole network.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use fastrand::Rng;

use crate::cluster::{Cluster, Layout};
use crate::network::Network;
use crate::round::wait_until_it_serves;

/// Starts three nodes in the new directory `dir`, and cuts all links between them for `length`.
/// Returns the time from healing until every node has accepted a write, or an error if a node
/// accepts none.
pub fn recover_from_outage(
    binary: &Path,
    dir: &Path,
    network: &Network,
    length: Duration,
) -> anyhow::Result<Duration> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let layout = Layout { initial_voters: 3, ..Layout::default() };
    let mut cluster = Cluster::start(binary, dir, layout, network)?;
    wait_until_it_serves(&cluster, Rng::new()).context("the new cluster accepts no writes")?;
    let links: Vec<_> = cluster
        .ids()
        .flat_map(|from| cluster.ids().filter(move |&to| to != from).map(move |to| (from, to)))
        .collect();
    cluster.links.cut(&links)?;
    thread::sleep(length);
    cluster.links.heal()?;
    let healed = Instant::now();
    wait_until_it_serves(&cluster, Rng::new()).context("after the network was healed")?;
    Ok(healed.elapsed())
}
