//! A cluster of one node with a certificate, and a Redis client that speaks TLS (no tests).

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Output;
use std::time::Instant;

use oarlock::rpc::tcp::{Stream, TlsClient, TlsConnector as _, TlsFiles};
use oarlock_processes::{Addrs, Process, Serve};

use crate::support::processes::{PATIENCE, oarlock};

/// Dropping it kills the node.
pub(super) struct Node {
    pub(super) addr: String,
    process: Process,
}

/// The command line of a cluster of one node in `dir`, and its client address.
pub(super) fn serve_line(dir: &Path, flags: &str) -> (String, String) {
    let addrs = Addrs::free();
    let serve = Serve::new(1, &dir.join("node"), addrs).flags(flags.split_whitespace());
    (serve.args().join(" "), addrs.client.to_string())
}

pub(super) fn run_line(line: &str) -> Output {
    oarlock(line.split_whitespace()).output().unwrap()
}

impl Node {
    pub(super) fn start(dir: &Path, flags: &str) -> Self {
        let (line, addr) = serve_line(dir, flags);
        let node = Self::run(&format!("{line} --stop-with-stdin"), addr, &dir.join("log"));
        node.wait_for_log("serves clients on");
        node
    }

    pub(super) fn run(line: &str, addr: String, log: &Path) -> Self {
        // A test may start several nodes with one log, one after the other.
        std::fs::write(log, "").unwrap();
        let process = Process::start(&mut oarlock(line.split_whitespace()), log).unwrap();
        Self { addr, process }
    }

    pub(super) fn log(&self) -> String {
        self.process.log().text()
    }

    #[track_caller]
    pub(super) fn wait_for_log(&self, words: &str) {
        self.process.log().wait_for(words);
    }

    /// Runs a tool against this node.
    pub(super) fn tool(&self, line: &str) -> Output {
        run_line(&format!("{line} --addr {}", self.addr))
    }
}

pub(super) fn connect(addr: &str, files: TlsFiles) -> io::Result<Stream> {
    encrypt(TcpStream::connect(addr)?, files)
}

pub(super) fn encrypt(socket: TcpStream, files: TlsFiles) -> io::Result<Stream> {
    socket.set_nodelay(true)?;
    let session = TlsClient::load(files)?.begin(&socket.peer_addr()?.to_string())?;
    let stream = Stream::connect_tls(socket, session, Instant::now() + PATIENCE)?;
    stream.socket().set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

pub(super) fn encode(words: &[&str]) -> Vec<u8> {
    redis::cmd(words[0]).arg(&words[1..]).get_packed_command()
}

/// Sends one command, and returns its reply.
pub(super) fn ask(stream: &mut Stream, words: &[&str]) -> redis::Value {
    stream.write_all(&encode(words)).unwrap();
    redis::Parser::new().parse_value(stream).unwrap()
}

#[track_caller]
pub(super) fn expect(stream: &mut Stream, expected: &[u8]) {
    let mut found = vec![0; expected.len()];
    stream.read_exact(&mut found).unwrap();
    assert!(found == expected, "{}", String::from_utf8_lossy(&found[..found.len().min(200)]));
}
