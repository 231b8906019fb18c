//! What a node answers of its cluster, and what it is asked to change there.

use std::time::Instant;

use oarlock_kvserver::{MemberRole, NodeStatus};
use oarlock_raft::{Change, ChangeError, ChangeState};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::TcpEnd;
use oarlock_rpc::{End as _, Method};
use oarlock_shards::GroupId;
use serde::{Deserialize, Serialize};

use super::process::exit::NoAnswer;

/// Asks a node for its own status and those of all members that answer it.
pub(crate) const CLUSTER: Method = Method::urgent("Node.Cluster");

/// The same for the members of one group.
pub(crate) const GROUP: Method = Method::urgent("Node.Group");

/// Takes a change of the members one step further, at the leader.
pub(crate) const CHANGE: Method = Method::urgent("Node.Change");

/// One member of the cluster, as the node asked sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberReport {
    pub(crate) id: u64,
    pub(crate) role: MemberRole,
    /// Where it listens for other members, if the configuration says so.
    pub(crate) peer_addr: Option<String>,
    /// Where its clients go, if the node asked knows.
    pub(crate) client_addr: Option<String>,
    /// `None` if it did not answer.
    pub(crate) status: Option<NodeStatus>,
}

/// The whole cluster, as the node asked sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterStatus {
    /// The node asked.
    pub(crate) asked: u64,
    pub(crate) cluster_id: u64,
    pub(crate) members: Vec<MemberReport>,
    /// The ids of removed members, which are never used again.
    pub(crate) retired: Vec<u64>,
}

impl ClusterStatus {
    /// An id that no member has or had.
    pub(crate) fn unused_id(&self) -> u64 {
        let known = self.members.iter().map(|member| member.id).chain(self.retired.iter().copied());
        known.max().unwrap_or(0) + 1
    }
}

/// What is to change. The node asked passes it on to the leader, once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeRequest {
    pub(crate) forwarded: bool,
    pub(crate) change: Change,
}

/// How far it is, or why not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeReply(pub(crate) Result<ChangeState, ChangeError>);

/// Asks for a status: nothing to say beyond that.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ask;

/// Asks for the status of a group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AskGroup(pub(crate) GroupId);

impl Wire for AskGroup {}
impl Wire for ClusterStatus {}
impl Wire for ChangeRequest {}
impl Wire for ChangeReply {}
impl Wire for Ask {}

/// The error where no node answers at `addr`.
pub(crate) fn no_answer(addr: &str) -> NoAnswer {
    NoAnswer(format!("no answer from {addr}; is a node running there? Try another with --addr"))
}

/// Asks the node at `end` for its cluster.
pub(crate) fn ask_status(end: &TcpEnd, deadline: Instant) -> Option<ClusterStatus> {
    let question = codec::encode(&Ask).expect("an empty question fits");
    let bytes = end.call(CLUSTER, question).wait_until(deadline).ok().flatten()?;
    codec::decode(&bytes).ok()
}
