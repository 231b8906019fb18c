//! A process of `oarlock gateway`.

use std::net::SocketAddr;

use oarlock_processes::{Process, free_addr};

use super::processes::{Nodes, PATIENCE, oarlock, redis_at, wait_for};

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
        wait_for("the gateway listens", || std::net::TcpStream::connect(http_addr).ok());
        Self { process, addr, http_port: http_addr.port(), _dir: dir }
    }

    /// A gateway to the first three `nodes`. Its time-out is as long as a test's, so that a busy machine does not
    /// look like an outage.
    pub(crate) fn to(nodes: &Nodes, flags: &str) -> Self {
        Self::start(&addrs_of(nodes), &format!("--wait {}s {flags}", PATIENCE.as_secs()))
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
