//! What a program on another machine may do at a client address without the password that clients need: ask for the
//! status of the cluster, as a node must that joins it.

use std::net::TcpStream;
use std::sync::Arc;

use oarlock_rpc::{ReplySlot, Service, UnknownMethod};

use super::node_messages::CLUSTER;
use super::node_service::NodeService;

/// Answers `Node.Cluster`, and nothing else.
pub(crate) struct StatusOnly(pub(crate) Arc<NodeService>);

impl Service for StatusOnly {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method == CLUSTER.name {
            return self.0.handle(method, args, reply);
        }
        Err(UnknownMethod(method.to_owned()))
    }
}

/// Whether the program at the other end runs on this machine.
pub(crate) fn is_from_here(stream: &TcpStream) -> bool {
    let ends = (stream.peer_addr(), stream.local_addr());
    let (Ok(peer), Ok(local)) = ends else { return false };
    // A socket that listens on [::] has IPv4 addresses written as IPv6 ones.
    peer.ip().to_canonical().is_loopback() || peer.ip() == local.ip()
}
