//! The operations of both kinds of network: cut, slow down and heal the links between nodes.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The port on which every node serves clients.
pub(super) const CLIENT_PORT: u16 = 7001;
/// The port on which every node listens for other nodes.
pub(super) const PEER_PORT: u16 = 7101;

/// The network links of a cluster. A link is one direction between two nodes, written as the pair `(from, to)`.
pub(crate) trait Links {
    /// Where a node listens for clients, who always reach it.
    fn client_addr(&self, id: usize) -> SocketAddr;

    /// Where a node listens for other nodes.
    fn peer_addr(&self, id: usize) -> SocketAddr;

    /// The address to which node `from` connects in order to reach node `to`.
    fn address(&self, from: usize, to: usize) -> SocketAddr;

    /// Builds a command that runs `program` in the network of node `id`. Any wrapper program in the command uses
    /// `exec`, so a signal to the child's process id reaches `program` itself.
    fn launch(&self, id: usize, program: &Path) -> Command;

    /// Cuts these links.
    fn cut(&mut self, links: &[(usize, usize)]) -> anyhow::Result<()>;

    /// Slows these links down: a small message takes up to `delay`, a large one longer.
    fn slow(&mut self, links: &[(usize, usize)], delay: Duration) -> anyhow::Result<()>;

    /// Resets all connections between the two nodes.
    fn reset(&mut self, one: usize, other: usize) -> anyhow::Result<()>;

    /// Disconnects a node from all nodes and clients. Proxies cannot do this.
    fn unplug(&mut self, id: usize) -> anyhow::Result<()>;

    /// Heals all links.
    fn heal(&mut self) -> anyhow::Result<()>;
}
