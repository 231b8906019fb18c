//! What a node serves on its client address: the Redis front end, and Oarlock's own calls.

use std::net::TcpStream;
use std::sync::Arc;

use oarlock_kvserver::resp::{FrontEnd, OtherProtocol, RespOptions};
use oarlock_raft::memory::{Watch, watch};
use oarlock_rpc::tcp::{Caller, FIRST_BYTE, Identity, ServerOptions, TcpServer};
use oarlock_rpc::{Router, Service};
use oarlock_shards::node::ShardedNode;

use super::memory;
use crate::admin::gate;
use crate::admin::gateways::GatewayGate;
use crate::admin::writes::WriteCounter;
use crate::config::Config;

/// The front end runs at most one event loop for each this many bytes of the clients' memory budget. Each loop has its
/// own requests in flight, and their replies need memory.
const CLIENTS_BYTES_PER_EVENT_LOOP: usize = 64 << 20;

/// The limits on connections that apply in addition to the node's memory limit.
#[derive(Clone, Copy)]
pub(super) struct ClientLimits {
    /// The Redis clients that the limit on open files allows.
    pub(super) clients: usize,
    /// The RPC connections that the limit on open files allows.
    pub(super) rpc_connections: usize,
    /// With TLS, how much of the clients' memory budget each connection needs.
    pub(super) bytes_per_client: Option<usize>,
}

impl ClientLimits {
    /// Computes the front end's options from the current memory limit.
    pub(super) fn resp_options(self, password: Option<String>) -> RespOptions {
        let defaults = RespOptions::default();
        let clients_bytes_max = defaults.clients_bytes_max.min(memory::clients_bytes_max());
        let affordable = self.bytes_per_client.map_or(usize::MAX, |each| clients_bytes_max / each);
        let clients_max = self.clients.min(affordable);
        let threads = defaults.threads.min(clients_bytes_max / CLIENTS_BYTES_PER_EVENT_LOOP).max(1);
        RespOptions { clients_max, clients_bytes_max, password, threads, ..defaults }
    }

    fn rpc_connections_max(self) -> usize {
        self.rpc_connections.min(memory::rpc_connections_max())
    }

    /// Adjusts the limits of `front` and `rpc` whenever the node's memory limit changes, until the result is dropped.
    pub(super) fn follow_memory(self, front: &Arc<FrontEnd>, rpc: &Arc<TcpServer>) -> Watch {
        let front = Arc::clone(front);
        let rpc = Arc::clone(rpc);
        watch(move || {
            front.resize(&self.resp_options(None));
            rpc.set_connections_max(self.rpc_connections_max());
        })
    }
}

/// Serves Oarlock's own RPC protocol on the client address, behind the [`gate`].
pub(super) fn rpc_on_client_address(
    identity: Identity,
    to_clients: Router,
    limits: ClientLimits,
    front: &Arc<FrontEnd>,
    writes: Arc<WriteCounter>,
    groups: &Arc<ShardedNode>,
) -> (OtherProtocol, Arc<TcpServer>) {
    let mut options = ServerOptions::new(identity);
    options.connections_max = limits.rpc_connections_max();
    let all: Arc<dyn Service> = Arc::new(to_clients);
    let front = Arc::clone(front);
    let gateways = GatewayGate::new(identity.cluster_id, Arc::clone(&front), Arc::clone(groups));
    let admit = move |caller: &Caller| {
        if let Some(details) = caller.gateway_details {
            return gateways.admit(caller, details, limits.rpc_connections_max());
        }
        gate::admit(caller, &front, Arc::clone(&all), Arc::clone(&writes))
    };
    let server = Arc::new(TcpServer::with_gate(options, Arc::new(admit)));

    let serving = Arc::clone(&server);
    let serve = move |stream: TcpStream| serving.serve_stream(stream);
    (OtherProtocol { first_byte: FIRST_BYTE, serve: Arc::new(serve) }, server)
}

/// Enables the user `oarlock-rescue` if it is configured, and logs a warning that this user has all permissions. Also
/// warns if the node has a password but the cluster has no ACL users, because local programs then need no password.
///
/// The second warning can be a false alarm, because the node may not have applied the log entries that create the
/// cluster's users yet.
pub(super) fn allow_own_passwords(config: &Config, front: &FrontEnd) {
    if config.password.is_some() && !front.has_users() {
        log::warn!(
            "as long as the cluster has no users, programs on this machine need no password to read and change keys \
             and members; to prevent that, create a user with ACL SETUSER"
        );
    }
    if let Some(password) = &config.rescue_password {
        front.set_rescue_password(password);
        log::warn!(
            "the user oarlock-rescue has all permissions at this node; restart it without --rescue-password-file \
             once you have set a new password"
        );
    }
}
