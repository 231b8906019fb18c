//! A TCP proxy for each ordered pair of nodes, through which the first connects to the second.
//!
//! A link is one direction between two nodes. A connection from node 1 to node 2 carries requests over the link 1 → 2
//! and replies over the link 2 → 1. Cutting one link therefore holds back either the requests or the replies. The
//! held-back bytes are delivered when the link is healed, as TCP's retransmissions would be. The reset fault closes
//! connections instead.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use oarlock_processes::{Link, Proxy, Route};

use super::links::{CLIENT_PORT, Links, PEER_PORT};

/// Where proxies listen, each at an address of its own.
const PROXY_PORT: u16 = 7201;

/// All links of a cluster, and their proxies.
pub(crate) struct Proxies {
    directions: BTreeMap<(usize, usize), Arc<Link>>,
    /// The proxy through which the first node of each pair connects to the second.
    pairs: BTreeMap<(usize, usize), Proxy>,
    loopback: Loopback,
}

impl Proxies {
    /// Proxies between all of nodes 1 to `count`.
    pub(super) fn start(count: usize) -> anyhow::Result<Self> {
        let others = |from| (1..=count).filter(move |&to| to != from).map(move |to| (from, to));
        let directions: BTreeMap<_, Arc<Link>> =
            (1..=count).flat_map(others).map(|pair| (pair, Arc::default())).collect();

        let loopback = Loopback::next();
        let mut pairs = BTreeMap::new();
        for (&(from, to), requests) in &directions {
            let requests = Arc::clone(requests);
            let replies = Arc::clone(&directions[&(to, from)]);
            let addr = loopback.at(100 + 10 * from + to, PROXY_PORT);
            let proxy = Proxy::start(addr, loopback.at(to, PEER_PORT), move |_| {
                Route::over_links(Arc::clone(&requests), Arc::clone(&replies))
            });
            let proxy = proxy.context("cannot listen on the loopback addresses of the proxies")?;
            pairs.insert((from, to), proxy);
        }
        Ok(Self { directions, pairs, loopback })
    }
}

impl Links for Proxies {
    fn client_addr(&self, id: usize) -> SocketAddr {
        self.loopback.at(id, CLIENT_PORT)
    }

    fn peer_addr(&self, id: usize) -> SocketAddr {
        self.loopback.at(id, PEER_PORT)
    }

    fn address(&self, from: usize, to: usize) -> SocketAddr {
        self.pairs[&(from, to)].addr()
    }

    fn launch(&self, _: usize, program: &Path) -> Command {
        Command::new(program)
    }

    fn cut(&mut self, links: &[(usize, usize)]) -> anyhow::Result<()> {
        for link in links {
            self.directions[link].cut();
        }
        Ok(())
    }

    fn slow(&mut self, links: &[(usize, usize)], delay: Duration) -> anyhow::Result<()> {
        for link in links {
            self.directions[link].slow(delay);
        }
        Ok(())
    }

    fn reset(&mut self, one: usize, other: usize) -> anyhow::Result<()> {
        let both_ways = [(one, other), (other, one)];
        both_ways.iter().filter_map(|pair| self.pairs.get(pair)).for_each(Proxy::reset);
        Ok(())
    }

    fn unplug(&mut self, id: usize) -> anyhow::Result<()> {
        bail!("node {id} is on the loopback device, which cannot be unplugged")
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        self.directions.values().for_each(|link| link.heal());
        Ok(())
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.directions.values().for_each(|link| link.close());
    }
}

/// Assigns the loopback addresses and ports of one cluster. The IP addresses are derived from the process id, so that
/// fixed port numbers do not collide with those of other processes. The field is an offset that is added to the ports.
/// It differs for each cluster in this process, so several clusters can run at once.
#[derive(Clone, Copy)]
struct Loopback(u16);

impl Loopback {
    fn next() -> Self {
        static CLUSTERS: AtomicU16 = AtomicU16::new(0);
        Self(CLUSTERS.fetch_add(1, Ordering::Relaxed) % (PEER_PORT - CLIENT_PORT))
    }

    fn at(self, last: usize, port: u16) -> SocketAddr {
        let [.., high, low] = std::process::id().to_be_bytes();
        let last = u8::try_from(last).expect("there are few nodes");
        SocketAddr::from((Ipv4Addr::new(127, 64 | (high & 63), low, last), port + self.0))
    }
}
