//! The service for unauthenticated RPC connections. If clients need a password, a program on
//! another machine may only ask for the cluster's status, which a joining node must be able to do.

use std::net::TcpStream;
use std::sync::Arc;

use oarlock_rpc::{ReplySlot, Service, UnknownMethod};

use super::node_messages::{CLUSTER, CLUSTER_LEVELS};
use super::node_service::NodeService;

/// Answers the calls of `oarlock status`, and nothing else.
pub(crate) struct StatusOnly(pub(crate) Arc<NodeService>);

impl Service for StatusOnly {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method == CLUSTER.name || method == CLUSTER_LEVELS.name {
            return self.0.handle(method, args, reply);
        }
        Err(UnknownMethod(method.to_owned()))
    }
}

/// Whether the program at the other end runs on this machine.
pub(crate) fn is_from_here(stream: &TcpStream) -> bool {
    let Ok(peer) = stream.peer_addr() else { return false };
    let Ok(local) = stream.local_addr() else { return false };
    // A socket that listens on [::] reports IPv4 peers as IPv4-mapped IPv6 addresses.
    peer.ip().to_canonical().is_loopback() || peer.ip() == local.ip()
}
