//! Determines whether abandoned connections are closed at their node, so that their writes can no longer be executed.
//!
//! That is the case if the node confirms it, if its process is dead, or if it has left the cluster. It is not enough
//! that the import's own socket is closed, because a proxy or a timeout can close it while the node is frozen.

use std::collections::BTreeSet;
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset};
use std::io::Read as _;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use anyhow::ensure;
use oarlock_cli::access::Connector;
use oarlock_keyspace::Level;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_server::admin::messages::{self, Ask, ClusterStatus, LEVELS, MemberReport, NodeLevels};
use oarlock_server::admin::writes::{CLOSE_CONNECTIONS, ConnectionNames};

use super::abandoned::Node;

/// A node waits two seconds for its peers before it reports its status.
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
        // Every address must refuse. One refusal may come from a firewall, and a load balancer at another address may
        // bypass a frozen node.
        addrs.iter().all(|addr| refuses(addr))
    } else {
        addrs.iter().any(|addr| confirms(connector, addr, node, names))
    }
}

/// Whether the client ids of the node at `addr` are distinct from those of other nodes, as in all versions that support
/// feature level 3.
pub(super) fn has_own_client_ids(connector: &Connector, addr: &str) -> anyhow::Result<bool> {
    let end = TcpEnd::connect(connector.end_options(addr))?;
    let deadline = Instant::now() + STATUS_TIMEOUT;
    let ask_levels = || messages::ask::<NodeLevels>(&end, LEVELS, &Ask, deadline);

    let mut levels = ask_levels()?;
    if levels.is_none() {
        // Version 0.1 lacks the call: it fails at once there, even on a connection that has just worked.
        let is_connected = messages::ask_status(&end, deadline)?.is_some();
        levels = ask_levels()?;
        ensure!(is_connected && Instant::now() < deadline, "the node did not report its version");
    }
    Ok(levels.is_some_and(|it| it.report.highest >= Level::THREE))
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
    match messages::ask(&end, CLOSE_CONNECTIONS, &ConnectionNames(names.to_vec()), deadline) {
        Ok(Some(ConnectionNames(left))) => left.is_empty(),
        // Version 0.2 and earlier lack this call. For them, it has to suffice that the node is responding again.
        _ => Instant::now() < deadline && is_node_there(),
    }
}

/// Whether no process listens at `addr`. A proxy shows that by closing a new connection immediately.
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
