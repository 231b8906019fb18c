//! Asks a node for the status of its cluster, and reads the reply.
//!
//! Tests poll the status while they wait for a leader. Starting `oarlock status` for each poll costs
//! about 12 ms of processor time, so a few waiting tests would starve the nodes that they wait for.
//! This module sends the tool's request from the test's own process. Every release answers that
//! request, and it needs no password, unlike `INFO`.
//!
//! The types below duplicate the wire encoding of `ClusterStatus` in `oarlock-server`. Importing that type would make
//! every user of this crate compile the whole server. The duplication is safe because released versions use this
//! encoding, so its existing fields and variants must keep their order.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{EndOptions, TcpEnd};
use oarlock_rpc::{End as _, Method};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const CLUSTER_STATUS: Method = Method::urgent("Node.Cluster");

/// The timeout of `oarlock status`. The node itself waits up to two seconds for its peers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// Asks the node at the client address `node`, without TLS. The result has the fields `asked`,
/// `cluster_id`, `members` and `retired` of `oarlock status --json`, without versions and levels.
pub(crate) fn request_status(node: SocketAddr) -> anyhow::Result<Value> {
    let mut options = EndOptions::client(node.to_string());
    options.call_timeout = STATUS_TIMEOUT;
    let end = TcpEnd::connect(options)?;

    let reply = end.call(CLUSTER_STATUS, codec::encode(&())?).wait();
    let reply = reply.with_context(|| format!("no status from {node}"))?;
    Ok(serde_json::to_value(codec::decode::<ClusterStatus>(&reply)?)?)
}

#[derive(Serialize, Deserialize)]
struct ClusterStatus {
    asked: u64,
    cluster_id: u64,
    members: Vec<MemberReport>,
    retired: Vec<u64>,
}

impl Wire for ClusterStatus {}

#[derive(Serialize, Deserialize)]
struct MemberReport {
    id: u64,
    role: MemberRole,
    peer_addr: Option<String>,
    client_addr: Option<String>,
    status: Option<NodeStatus>,
}

#[derive(Serialize, Deserialize)]
struct NodeStatus {
    id: u64,
    role: NodeRole,
    term: u64,
    leader: Option<u64>,
    commit_index: u64,
    last_applied: u64,
    last_index: u64,
    first_index: u64,
    raft_state_bytes: u64,
    has_room: bool,
    trouble: Option<String>,
    write_takes: Duration,
    keys: u64,
    data_bytes: u64,
    sessions: u64,
    members: Vec<MemberStatus>,
}

#[derive(Serialize, Deserialize)]
struct MemberStatus {
    id: u64,
    role: MemberRole,
    peer_addr: Option<String>,
    client_addr: Option<String>,
    match_index: Option<u64>,
    last_contact: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
enum MemberRole {
    Voter,
    Learner,
    Joining,
    Leaving,
}

#[derive(Serialize, Deserialize)]
enum NodeRole {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// A node that leads the first group, and its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node's id.
    pub id: usize,
    /// The term in which it leads.
    pub term: u64,
}

impl Leader {
    /// The first member that calls itself the leader in `status`.
    pub fn of(status: &Value) -> Option<Self> {
        let leader = members(status).iter().find(|member| member["status"]["role"] == "Leader")?;
        Some(Self { id: leader["id"].as_u64()? as usize, term: leader["status"]["term"].as_u64()? })
    }
}

/// The status that node `id` reported about itself in `status`, or null if it was unreachable.
pub fn member_status(status: &Value, id: usize) -> &Value {
    let member = members(status).iter().find(|member| member["id"] == id);
    member.map_or(&Value::Null, |member| &member["status"])
}

/// Whether every member in `status` is a voter that has answered and knows a leader.
pub fn all_are_voters_with_leader(status: &Value) -> bool {
    let is_settled =
        |member: &Value| member["role"] == "Voter" && member["status"]["leader"].is_u64();
    members(status).iter().all(is_settled)
}

fn members(status: &Value) -> &[Value] {
    status["members"].as_array().map_or(&[], Vec::as_slice)
}
