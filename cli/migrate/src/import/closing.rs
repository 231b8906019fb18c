//! Determines whether abandoned connections are closed at their node, so that their writes can no longer be executed. A
//! connection is *abandoned* if the import stopped using it while it had unacknowledged writes.
//!
//! A connection counts as closed if the node confirms that, if the node's process is dead, or if the node has left the
//! cluster. It is not enough that the import's own socket is closed, because a proxy or a timeout can close that socket
//! while the node is frozen.

use std::collections::BTreeSet;
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset};
use std::io::Read as _;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use oarlock_cli::access::Connector;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_server::admin::writes::{CLOSE_CONNECTIONS, ConnectionNames};
use oarlock_shards::admin::messages::{self, ClusterStatus, MemberReport};

use super::abandoned::Node;

/// The timeout for a request for the cluster's status. It must exceed the two seconds that a node waits for its peers
/// before it replies.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// How long to wait for a connection to be refused, which takes one round trip.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether the connections with these `names` have ended at `node`. `cluster` is the status from any node.
pub(super) fn have_ended(
    connector: &Connector,
    cluster: &ClusterStatus,
    node: &Node,
    names: &[String],
) -> bool {
    if cluster.retired.contains(&node.id) {
        return true;
    }
    let member = cluster.members.iter().find(|member| member.id == node.id);
    let present_addr = member.cloned().and_then(client_addr_of);
    let addrs: BTreeSet<_> =
        [&node.addr].into_iter().chain(&node.own_addr).chain(&present_addr).collect();

    let is_silent = member.is_none_or(|member| member.status.is_none());
    if is_silent {
        // The node does not respond to its peers. Treat its process as dead only if connections are refused at all of
        // its addresses. A single refusal may come from a firewall. Meanwhile, a load balancer at another address may
        // accept connections and pass them to other nodes, although this node is only frozen.
        addrs.iter().all(|addr| refuses(addr))
    } else {
        addrs.iter().any(|addr| confirms(connector, addr, node, names))
    }
}

/// Tells the node to close the connections, and returns whether it has none of them left.
fn confirms(connector: &Connector, addr: &str, node: &Node, names: &[String]) -> bool {
    let Ok(end) = TcpEnd::connect(connector.end_options(addr)) else { return false };
    let is_node_there = || {
        let status = messages::ask_status(&end, Instant::now() + STATUS_TIMEOUT).ok().flatten();
        status.is_some_and(|it| it.cluster_id == node.cluster_id && it.asked == node.id)
    };
    if !is_node_there() {
        return false;
    }

    let deadline = Instant::now() + STATUS_TIMEOUT;
    let reply = messages::ask(&end, CLOSE_CONNECTIONS, &ConnectionNames(names.to_vec()), deadline);
    matches!(reply, Ok(Some(ConnectionNames(left))) if left.is_empty())
}

/// Whether no process listens at `addr`. That is the case if a connection is refused. It is also the case if a new
/// connection is closed immediately, which is what a proxy does when the server behind it is down.
fn refuses(addr: &str) -> bool {
    let is_refused = |addr| {
        let read = TcpStream::connect_timeout(&addr, REFUSAL_TIMEOUT).and_then(|mut socket| {
            socket.set_read_timeout(Some(REFUSAL_TIMEOUT))?;
            socket.read(&mut [0])
        });
        matches!(
            read.map_err(|error| error.kind()),
            Ok(0) | Err(ConnectionRefused | ConnectionReset)
        )
    };
    addr.to_socket_addrs().is_ok_and(|mut addrs| addrs.all(is_refused))
}

/// A member's client address. The one that it reports itself is preferred, because the other nodes may not know it.
pub(super) fn client_addr_of(member: MemberReport) -> Option<String> {
    let listed = member.status.into_iter().flat_map(|status| status.members);
    let mut own = listed.filter(|listed| listed.id.0 == member.id);
    let addr = own.find_map(|own| own.client_addr).or(member.client_addr)?;
    if !addr.starts_with(':') {
        return Some(addr);
    }
    // A node that listens on all addresses reports only its port.
    Some(format!("{}{addr}", member.peer_addr?.rsplit_once(':')?.0))
}
