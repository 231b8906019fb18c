//! A process of `oarlock gateway`.

use std::io;
use std::net::{SocketAddr, TcpStream};

use oarlock_processes::{Process, Proxy, Route, free_addr};

use super::processes::{Nodes, PATIENCE, Start, oarlock, redis_at, wait_for};

/// Dropping it kills the gateway.
pub(crate) struct Gateway {
    pub(crate) process: Process,
    pub(crate) addr: SocketAddr,
    pub(crate) http_port: u16,
    _dir: tempfile::TempDir,
}

impl Gateway {
    /// Starts a gateway with the nodes `join` and additional `flags`, and waits until it listens.
    pub(crate) fn start(join: &[String], flags: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (addr, http_addr) = (free_addr(), free_addr());
        let mut command = oarlock(["gateway", "--stop-with-stdin"]);
        command.args([format!("--client-addr={addr}"), format!("--http-addr={http_addr}")]);
        command
            .args(join.iter().map(|node| format!("--join={node}")))
            .args(flags.split_whitespace());

        let process = Process::start(&mut command, dir.path().join("log")).unwrap();
        wait_for("the gateway listens", || TcpStream::connect(http_addr).ok());
        Self { process, addr, http_port: http_addr.port(), _dir: dir }
    }

    /// A gateway to the first three `nodes`. Its time-out is as long as a test's, so that a busy machine does not
    /// look like an outage.
    pub(crate) fn to(nodes: &Nodes, flags: &str) -> Self {
        Self::start(&addrs_of(nodes), &format!("--wait {}s {flags}", PATIENCE.as_secs()))
    }

    /// A gateway that joins the nodes through these `proxies`, from [`nodes_behind_proxies`].
    pub(crate) fn behind(proxies: &[Proxy], flags: &str) -> Self {
        let addrs: Vec<_> = proxies.iter().map(|proxy| proxy.addr().to_string()).collect();
        Self::start(&addrs, flags)
    }

    pub(crate) fn redis(&self) -> redis::Connection {
        let connection = redis_at(self.addr);
        connection.set_read_timeout(Some(PATIENCE)).unwrap();
        connection
    }
}

pub(crate) fn addrs_of(nodes: &Nodes) -> Vec<String> {
    (1..=3).map(|id| nodes.client_addr(id)).collect()
}

/// Starts three nodes that a gateway can reach only through proxies, which forward each connection by a `route`.
///
/// The nodes advertise the addresses of the proxies. It is not enough to give a gateway those addresses with `--join`:
/// if it learns a node's own address from another node before the proxy has replied, it connects there directly.
pub(crate) fn nodes_behind_proxies(
    route: impl Fn(&TcpStream) -> io::Result<Route> + Clone + Send + Sync + 'static,
) -> (Nodes, Vec<Proxy>) {
    let advertised = [(); 3].map(|()| free_addr());
    let start = Start { advertised: Some(advertised), ..Start::default() };
    let nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);

    let proxy_to = |(id, addr)| Proxy::start(addr, nodes.addrs(id).client, route.clone()).unwrap();
    let proxies = (1..).zip(advertised).map(proxy_to).collect();
    nodes.wait_for_bootstrap();
    (nodes, proxies)
}
