//! What a node serves on its client address: the Redis front end, and Oarlock's own calls.

use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use anyhow::bail;
use oarlock_kvserver::resp::{OtherProtocol, RespOptions};
use oarlock_rpc::Router;
use oarlock_rpc::tcp::{FIRST_BYTE, Identity, ServerOptions, TcpServer};

use crate::cmd::shared::node_service::NodeService;
use crate::cmd::shared::process::memory;
use crate::cmd::shared::secret::first_line_of;
use crate::cmd::shared::unauthenticated::{StatusOnly, is_from_here};

/// Serves Oarlock's own RPC protocol on the client address, with two servers. One offers all
/// methods. The other offers only the status, and gets the connections from other machines if
/// clients need a password.
pub(super) fn rpc_on_client_address(
    identity: Identity,
    to_clients: Router,
    node: Arc<NodeService>,
    connections_max: usize,
    has_password: bool,
) -> (OtherProtocol, [Arc<TcpServer>; 2]) {
    let to_unauthenticated = Router::new().with("Node", Arc::new(StatusOnly(node)));
    let servers = [to_clients, to_unauthenticated].map(|service| {
        let mut options = ServerOptions::new(identity).serve_clients(Arc::new(service));
        options.connections_max = connections_max.min(memory::rpc_connections_max());
        Arc::new(TcpServer::unbound(options))
    });

    let [clients, unauthenticated] = servers.clone();
    let serve = move |stream: TcpStream| {
        let server =
            if !has_password || is_from_here(&stream) { &clients } else { &unauthenticated };
        server.serve_stream(stream);
    };
    (OtherProtocol { first_byte: FIRST_BYTE, serve: Arc::new(serve) }, servers)
}

pub(super) fn resp_options(clients_max: usize, password: Option<String>) -> RespOptions {
    /// Each event loop has its own requests in flight, whose answers need room.
    const CLIENTS_BYTES_PER_EVENT_LOOP: usize = 64 << 20;

    let defaults = RespOptions::default();
    let clients_bytes_max = defaults.clients_bytes_max.min(memory::clients_bytes_max());
    let threads = defaults.threads.min(clients_bytes_max / CLIENTS_BYTES_PER_EVENT_LOOP).max(1);
    RespOptions { clients_max, clients_bytes_max, password, threads, ..defaults }
}

pub(super) fn read_password(file: &Path) -> anyhow::Result<String> {
    match first_line_of(file, "password")? {
        line if line.is_empty() => bail!("{} has no password in its first line", file.display()),
        password => Ok(password),
    }
}
