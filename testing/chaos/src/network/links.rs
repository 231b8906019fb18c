//! What every kind of network can do: cut, slow down and mend the links between nodes.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Where a node serves clients, whatever its address.
pub(super) const CLIENT_PORT: u16 = 7001;
/// Where a node hears other nodes, whatever its address.
pub(super) const PEER_PORT: u16 = 7101;

/// The links of a cluster. A link is a direction: (from, to).
pub(crate) trait Links {
    /// Where a node listens for clients, who always reach it.
    fn client_addr(&self, id: usize) -> SocketAddr;

    /// Where a node listens for other nodes.
    fn peer_addr(&self, id: usize) -> SocketAddr;

    /// Where `from` dials to reach `to`.
    fn address(&self, from: usize, to: usize) -> SocketAddr;

    /// The command that becomes `program`, where the node is: its process is that of the program.
    fn launch(&self, id: usize, program: &Path) -> Command;

    /// Nothing goes over these links any more.
    fn cut(&mut self, links: &[(usize, usize)]) -> anyhow::Result<()>;

    /// What goes over these links takes longer: a few bytes up to `delay`, many bytes more.
    fn slow(&mut self, links: &[(usize, usize)], delay: Duration) -> anyhow::Result<()>;

    /// Breaks all connections between the two.
    fn reset(&mut self, one: usize, other: usize) -> anyhow::Result<()>;

    /// Nothing goes to a node or comes from it, clients included. Proxies cannot do it.
    fn unplug(&mut self, id: usize) -> anyhow::Result<()>;

    /// Mends all links.
    fn heal(&mut self) -> anyhow::Result<()>;
}
