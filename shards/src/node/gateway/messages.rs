//! The calls of a gateway to a node.
//!
//! A node serves the gateways of its own release and of the one before. So a change of these bytes needs a new
//! [`VERSION`], and a node must go on answering the last one.

use oarlock_kvserver::resp::gateway::GatewayProfile;
use oarlock_kvserver::sharding::Interest;
use oarlock_kvserver::{KeyCounts, Level, NodeStatus, Settings};
use oarlock_raft::{Index, PeerId, Term};
use oarlock_rpc::Method;
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::controller::cluster::{ClusterController, ControllerState};
use crate::slots::SlotSet;

/// The version of the calls in this file.
pub(super) const VERSION: u8 = 1;

/// Takes the [`VERSION`] in one byte and then a [`Beat`], and replies with a [`Report`].
pub(super) const BEAT: Method = Method::urgent("Gateway.Beat");

/// Takes the arguments of a call that a group's client makes, and then a [trailer](append_trailer). The reply is that
/// call's, and then one byte that says whether writes must wait for the group's eviction.
pub(super) const GROUP_CALL: &str = "Gateway.Call";

/// Takes a [`NewsQuestion`], and replies as `Kv.News` does.
pub(super) const NEWS: Method = Method::urgent("Gateway.News");

/// The same question again, after a node has denied it because the reply would delay short calls. A node denies no
/// question of a gateway of 0.4.0, which lacks this method.
pub(super) const LONG_NEWS: Method = Method::bulk("Gateway.LongNews");

/// Tells a node of the gateway's subscribers, as `Clients.Announce` does.
pub(super) const ANNOUNCE: Method = Method::urgent("Gateway.Announce");

/// Lets the gateway's home execute a command about the whole cluster.
pub(super) const COMMAND: Method = Method::urgent("Gateway.Command");

/// A gateway's regular question.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Beat {
    pub(super) profile: GatewayProfile,

    /// The number of changes of the settings that the gateway has.
    pub(super) settings_changes: Option<u64>,
    /// Whether the gateway is killing its clients, as a report has told it to.
    pub(super) is_killing: bool,
    /// Whether the report must have every change that was answered before this call. Such a beat is no regular one.
    pub(super) must_be_current: bool,
}

impl Wire for Beat {
    const MAX_BYTES: usize = 64 << 10;
}

impl Beat {
    pub(super) fn to_args(&self) -> Vec<u8> {
        let mut args = vec![VERSION];
        codec::encode_behind(self, &mut args).expect("a beat has a name and a few numbers");
        args
    }
}

/// What one node knows of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) cluster: ClusterKey,
    pub(super) level: Level,
    /// The part of them that the gateway may know, if they are newer than its own.
    pub(super) settings: Option<Settings>,
    pub(super) controller: (ClusterController, ControllerState),
    pub(super) groups: Vec<GroupReport>,
    pub(super) status: NodeStatus,
    pub(super) key_counts: KeyCounts,
    /// Whether `CLIENT KILL` has named the gateway since its last beat.
    pub(super) is_killed: bool,
}

impl Wire for Report {}

/// Tells one cluster from all others. One that was wiped and started with the same members has the same `id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClusterKey {
    pub(super) id: u64,
    pub(super) bootstrap: u64,
}

/// What one node knows of one group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct GroupReport {
    pub(super) group: GroupId,
    /// The term, and the node that leads in it.
    pub(super) leader: Option<(Term, PeerId)>,
    pub(super) applied: Index,
    pub(super) owned: SlotSet,
}

/// The question for a group's news, with the gateway's interest.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NewsQuestion {
    pub(super) group: GroupId,
    pub(super) interest: Interest,
    /// The arguments of `Kv.News`.
    pub(super) question: Vec<u8>,
}

impl Wire for NewsQuestion {
    const MAX_BYTES: usize = 4 << 10;
}

/// Which call of a group's client a [`GROUP_CALL`] carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallKind {
    Request = 0,
    Workload = 1,
}

/// Appends the kind of the call in one byte, and the number of its group in eight.
pub(super) fn append_trailer(args: &mut Vec<u8>, kind: CallKind, group: GroupId) {
    // A single `extend` grows the arguments, which may be long, at most once.
    args.extend([kind as u8].into_iter().chain(group.0.to_le_bytes()));
}

/// The inverse of [`append_trailer`].
pub(super) fn split_trailer(args: &[u8]) -> Option<(&[u8], CallKind, GroupId)> {
    let (rest, group) = args.split_last_chunk()?;
    let (kind, args) = rest.split_last()?;
    let kind = *[CallKind::Request, CallKind::Workload].get(usize::from(*kind))?;
    Some((args, kind, GroupId(u64::from_le_bytes(*group))))
}
