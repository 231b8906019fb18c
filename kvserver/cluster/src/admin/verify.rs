//! The RPC that `oarlock verify` uses to compare the replicas of one group.

use crate::GroupId;
use crate::node::ShardedNode;
use oarlock_kvserver::KvMachine;
use oarlock_raft::{PeerId, Raft, Replicated, RoundId, VerifyState};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, Method};
use serde::{Deserialize, Serialize};

/// Takes a [`VerifyRequest`], and replies at once with a [`VerifyState`].
pub const VERIFY: Method = Method::urgent("Node.Verify");

/// Asks for a comparison, or for its state. A node that does not lead the group forwards the request to
/// the leader, once.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct VerifyRequest {
    pub group: GroupId,
    /// The ticket from the previous reply, to poll that comparison. `None` starts a new comparison.
    pub ticket: Option<RoundId>,
    pub forwarded: bool,
}

impl Wire for VerifyRequest {}

/// Handles a [`VERIFY`] call.
pub fn answer(node: &ShardedNode, request: VerifyRequest, reply: Completion) {
    let state = node.member_of(request.group).map_or(VerifyState::NotLeader, |member| {
        member.replicated().pursue_verification(request.ticket)
    });
    let first = node.first().replicated().raft();
    reply_or_forward(request, &state, node.leader_of(request.group), first, reply);
}

/// Returns a non-blocking function that asks the leader of `group` to compare the data of all its replicas. `member` is
/// this node's replica.
///
/// A replica calls that function when it has detected damage. It may be serving wrong data, so it should not wait for
/// the next periodic comparison.
pub fn comparison_of(
    node: &ShardedNode,
    group: GroupId,
    member: &Replicated<KvMachine>,
) -> impl Fn() + Send + use<> {
    let first = node.first().replicated().raft().clone();
    let member = member.clone();
    move || {
        let request = VerifyRequest { group, ticket: None, forwarded: false };
        let state = member.pursue_verification(request.ticket);
        let leader = member.leader().1.map(PeerId::node);
        reply_or_forward(request, &state, leader, &first, Completion::new(drop));
    }
}

/// Replies with `state`, which is this node's result for `request`. If this node is not the group's leader, it instead
/// forwards the request to `leader`, at most once. `first` is this node's Raft instance for group 1. Every node is a
/// member of that group, so its connections reach any leader.
fn reply_or_forward(
    request: VerifyRequest,
    state: &VerifyState,
    leader: Option<PeerId>,
    first: &Raft,
    reply: Completion,
) {
    if *state == VerifyState::NotLeader
        && !request.forwarded
        && let Some(end) = leader.and_then(|leader| first.end_to(leader))
    {
        let request = VerifyRequest { forwarded: true, ..request };
        let args = codec::encode(&request).expect("a request is a few numbers");
        return end.start(VERIFY, args, reply);
    }
    reply.complete(codec::encode(state).ok());
}
