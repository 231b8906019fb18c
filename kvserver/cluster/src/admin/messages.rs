//! The messages by which subcommands ask a node for the cluster's status, or for a membership
//! change.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use crate::GroupId;
use crate::node::{GROUPS_OVERVIEW, Overview};
use crate::rules::Wait;
use oarlock_kvserver::{Level, LevelReport, MemberRole, NodeStatus};
use oarlock_raft::{Change, ChangeError, ChangeState};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::TcpEnd;
use oarlock_rpc::{Denial, End, Method};
use serde::{Deserialize, Serialize};

/// Asks a node for its own status, and for that of every member that answers the node.
pub const CLUSTER: Method = Method::urgent("Node.Cluster");

/// Like [`CLUSTER`], for the members of one group. The node need not be among them.
pub const GROUP: Method = Method::urgent("Node.Group");

/// Asks a node for the [`NodeStatus`] of its replica of a group, if it has one.
pub const REPLICA: Method = Method::urgent("Node.Replica");

/// Asks a node for its [`NodeLevels`].
pub const LEVELS: Method = Method::urgent("Node.Levels");

/// Asks a node for the [`ClusterLevels`].
pub const CLUSTER_LEVELS: Method = Method::urgent("Node.ClusterLevels");

/// Advances a membership change by one step at the leader.
pub const CHANGE: Method = Method::urgent("Node.Change");

/// Copying one replica is considered stalled after this long.
pub const COPY_TIME_MAX: Duration = Duration::from_secs(3600);

/// How long [`ping`] waits for a connection, and then for a reply.
const PING_TIMEOUT: Duration = Duration::from_millis(500);

/// One member of the cluster, as the node asked sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    pub id: u64,
    pub role: MemberRole,
    /// The peer address, if the configuration has one.
    pub peer_addr: Option<String>,
    /// The client address, if the node asked knows it.
    pub client_addr: Option<String>,
    /// `None` if the member did not answer.
    pub status: Option<NodeStatus>,
}

/// The whole cluster, as the node asked sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The id of the node that was asked.
    pub asked: u64,
    pub cluster_id: u64,
    pub members: Vec<MemberReport>,
    /// The ids of removed members, which are never used again.
    pub retired: Vec<u64>,
}

impl ClusterStatus {
    /// An id that no member has or had.
    pub fn unused_id(&self) -> u64 {
        let known = self.members.iter().map(|member| member.id).chain(self.retired.iter().copied());
        known.max().unwrap_or(0) + 1
    }
}

/// A node's version, and the feature level of each of its groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLevels {
    pub report: LevelReport,
    pub groups: BTreeMap<GroupId, Level>,
}

/// The feature levels of the node that was asked, and of every member that replied to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterLevels(pub BTreeMap<u64, NodeLevels>);

/// A membership change. A follower forwards the request to the leader, once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    pub forwarded: bool,
    pub change: Change,
}

/// The state of a membership change, or the reason why it was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeReply(pub Result<ChangeState, ChangeError>);

/// The empty request for a status.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ask;

/// Asks for the status of a group.
#[derive(Debug, Serialize, Deserialize)]
pub struct AskGroup(pub GroupId);

impl Wire for NodeLevels {}
impl Wire for ClusterLevels {}
impl Wire for AskGroup {}
impl Wire for ClusterStatus {}
impl Wire for ChangeRequest {}
impl Wire for ChangeReply {}
impl Wire for Ask {}

/// Returns a sentence with the likely reason why a call to `addr` got no reply.
///
/// To find out, it contacts the address again as a Redis client. A Sentinel address, a gateway, and a node that has
/// reached its client limit all send an explanatory error only in the Redis protocol.
pub fn likely_cause(addr: &str) -> &'static str {
    let reply = reply_to(b"TIME\r\n", addr).unwrap_or_default();
    if reply.starts_with(b"-ERR unknown command 'time' at a Sentinel address") {
        "that is a node's Sentinel address, and its client address is needed."
    } else if reply.starts_with(b"-ERR max number of clients") {
        "the node runs, but has reached its client limit (maxclients), and refuses new connections."
    } else if !reply.is_empty() && is_gateway(addr) {
        "that is a gateway, and the client address of a node is needed."
    } else {
        "is a node running there? A node that is waiting for other nodes gives the reason in its log, which \
         `journalctl -u oarlock` shows for the service."
    }
}

fn is_gateway(addr: &str) -> bool {
    reply_to(b"SENTINEL MYID\r\n", addr)
        .is_some_and(|it| it.starts_with(b"-ERR unknown command 'sentinel' at a gateway"))
}

/// Whether `addr` answers a Redis client, if only with an error.
pub fn serves_clients(addr: &str) -> bool {
    reply_to(b"PING\r\n", addr).is_some_and(|reply| matches!(reply.first(), Some(b'+' | b'-')))
}

/// The beginning of the reply that a Redis client gets to `command` at `addr`.
fn reply_to(command: &[u8], addr: &str) -> Option<Vec<u8>> {
    const REPLY_BYTES_MAX: usize = 64;

    let mut addresses = addr.to_socket_addrs().ok()?;
    let mut stream = addresses.find_map(|it| TcpStream::connect_timeout(&it, PING_TIMEOUT).ok())?;
    stream.set_read_timeout(Some(PING_TIMEOUT)).ok()?;
    // A node at its client limit may already have sent its error and closed the connection.
    let _ = stream.write_all(command);
    let mut reply = [0; REPLY_BYTES_MAX];
    let len = stream.read(&mut reply).ok()?;
    Some(reply[..len].to_vec())
}

/// Calls `method` at `end`. `None` if no valid answer comes by the `deadline`.
pub fn ask<A: Wire>(
    end: &dyn End,
    method: Method,
    request: &impl Wire,
    deadline: Instant,
) -> Result<Option<A>, Denial> {
    let args = codec::encode(request).expect("a tool's request fits a message");
    let bytes = end.call(method, args).reply_until(deadline)?;
    Ok(bytes.and_then(|bytes| codec::decode(&bytes).ok()))
}

/// Asks the node at `end` for the cluster's status. `None` if no valid answer comes in time.
pub fn ask_status(end: &TcpEnd, deadline: Instant) -> Result<Option<ClusterStatus>, Denial> {
    ask(end, CLUSTER, &Ask, deadline)
}

/// Asks the node at `end` where the replicas are. `None` if no valid answer comes in time.
pub fn ask_overview(end: &dyn End, deadline: Instant) -> Option<Overview> {
    let bytes = end.call(GROUPS_OVERVIEW, Vec::new()).wait_until(deadline).ok()??;
    codec::decode(&bytes).ok()
}

/// Whether a replica is being copied to a node. A tool that waits for a change treats this as progress. The copy cannot
/// hang for ever, because the controller, which places the replicas, abandons it if the node becomes unreachable or
/// runs out of space.
pub fn is_copying(overview: &Overview) -> bool {
    overview.nodes_of.iter().any(|(group, nodes)| {
        nodes.iter().any(|node| overview.waits.contains(&Wait::Copy(*group, *node).to_string()))
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// The error for an address at which a Redis client gets `reply`.
    fn error_after(reply: &str) -> &'static str {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                // Closing a socket with unread bytes would reset the connection.
                assert_ne!(stream.read(&mut [0; 64]).unwrap(), 0);
                stream.write_all(reply.as_bytes()).unwrap();
            });
            likely_cause(&addr)
        })
    }

    #[virtual_time::test]
    fn a_full_node_is_not_taken_for_one_that_does_not_run() {
        let error = error_after("-ERR max number of clients reached\r\n");
        assert!(error.contains("the node runs, but has reached its client limit"), "{error}");
        let error = error_after("");
        assert!(error.contains("is a node running there?"), "{error}");
    }
}
