//! Nodes with HTTP addresses, and a small HTTP client.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use oarlock_processes::{Addrs, Process, Serve, free_addr};

use crate::support::processes::{Nodes, PATIENCE, Start, free_ports, program, wait_for};

pub(crate) struct Page {
    pub(crate) code: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Sends `request` to this port. `None` if no whole response comes.
pub(crate) fn send(port: u16, request: &[u8]) -> Option<Page> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).ok()?;
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(request).ok()?;

    let mut response = String::new();
    socket.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let code = head.split(' ').nth(1)?.parse().ok()?;
    Some(Page { code, head: head.to_owned(), body: body.to_owned() })
}

pub(crate) fn try_get(port: u16, path: &str) -> Option<Page> {
    send(port, format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").as_bytes())
}

#[track_caller]
pub(crate) fn get(port: u16, path: &str) -> Page {
    try_get(port, path).expect("the node answers")
}

pub(crate) fn wait_until_ready(port: u16) {
    wait_for("the node is ready", || try_get(port, "/readyz").filter(|page| page.code == 200));
}

/// Starts three nodes. Node `id` has the HTTP port at position `id`.
pub(crate) fn three_nodes() -> (Nodes, Vec<u16>) {
    let ports = free_ports(4);
    let through = [1, 2, 3].map(|id| {
        let script = format!("exec \"$@\" --http-addr 127.0.0.1:{}", ports[id]);
        ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec()
    });
    let nodes =
        Nodes::start_in(tempfile::tempdir().unwrap(), Start { through, ..Start::default() });
    ports[1..].iter().for_each(|port| wait_until_ready(*port));
    (nodes, ports)
}

/// A cluster of one node. Dropping this value kills the node.
pub(crate) struct LoneNode {
    pub(crate) http_port: u16,
    pub(crate) client_addr: String,
    password: &'static str,
    _process: Process,
    dir: tempfile::TempDir,
}

impl LoneNode {
    /// Starts the node, with a password unless that is empty.
    pub(crate) fn start(password: &'static str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), password, &[])
    }

    /// Starts the node in `dir`, with additional `flags`.
    pub(crate) fn start_in(dir: tempfile::TempDir, password: &'static str, flags: &[&str]) -> Self {
        let addrs = Addrs::free();
        let http_addr = free_addr();
        let mut serve = Serve::new(1, Path::new("node"), addrs).flag("--http-addr", http_addr);
        serve = serve.flag("--segment-bytes", 1 << 20).flags(flags);
        if !password.is_empty() {
            std::fs::write(dir.path().join("password"), password).unwrap();
            serve = serve.flag("--password-file", "password");
        }
        let mut command = serve.command(program().command());
        let process = Process::start(command.current_dir(&dir), dir.path().join("log")).unwrap();

        wait_until_ready(http_addr.port());
        let client_addr = addrs.client.to_string();
        Self { http_port: http_addr.port(), client_addr, password, _process: process, dir }
    }

    pub(crate) fn redis(&self) -> redis::Connection {
        let url = format!("redis://:{}@{}/", self.password, self.client_addr).replace(":@", "");
        let client = redis::Client::open(url).unwrap();
        wait_for("a connection", || client.get_connection().ok())
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// Builds a command from the space-separated words of `line`.
pub(crate) fn command(line: &str) -> redis::Cmd {
    let mut command = redis::Cmd::new();
    command.arg(line.split(' ').collect::<Vec<_>>());
    command
}

/// Sends a command that must succeed.
#[track_caller]
pub(crate) fn ask<T: redis::FromRedisValue>(client: &mut redis::Connection, line: &str) -> T {
    match command(line).query(client) {
        Ok(reply) => reply,
        Err(error) => panic!("{line}: {error}"),
    }
}
