//! The RPC protocol between a gateway and a node.
//!
//! A node serves gateways of its own release and of the previous one. So any change to these encodings needs a new
//! [`VERSION`], and nodes must continue to support the previous version.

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

/// The gateway's heartbeat. The arguments are the [`VERSION`] in one byte, followed by a [`Beat`]. The reply is a
/// [`Report`].
pub(super) const BEAT: Method = Method::urgent("Gateway.Beat");

/// Wraps a call of a `GroupClient`. The arguments are those of that call, followed by a [trailer](append_trailer).
///
/// The reply is that call's reply, followed by one byte that says whether writes to the group must wait for key
/// eviction.
pub(super) const GROUP_CALL: &str = "Gateway.Call";

/// Polls a group's change feed. The argument is a [`FeedPoll`], and the reply has the same format as that of
/// `Kv.News`.
pub(super) const FEED_POLL: Method = Method::urgent("Gateway.News");

/// Repeats a change feed poll on the connection for bulk transfers. A node denies an ordinary poll if the reply is so
/// long that it would delay short calls, and the gateway then uses this method.
pub(super) const LONG_FEED_POLL: Method = Method::bulk("Gateway.LongNews");

/// Reports the gateway's subscriber counts to a node, like `Clients.Announce` between nodes.
pub(super) const ANNOUNCE: Method = Method::urgent("Gateway.Announce");

/// Executes a cluster-wide command at the gateway's coordinator.
pub(super) const COMMAND: Method = Method::urgent("Gateway.Command");

/// Tells the coordinator of [`CrossSlotCommands`]. The reply is empty. The call is not retried.
pub(super) const CROSS_SLOT: Method = Method::urgent("Gateway.CrossSlot");

/// Asks the coordinator whether a password is valid for the gateway's own user. The arguments are the password's hash
/// in hexadecimal digits, so their size is fixed. The reply is a `bool`.
///
/// The call is not retried.
pub(super) const CHECK_PASSWORD: Method = Method::urgent("Gateway.CheckPassword");

/// The names of the commands that a gateway's clients have sent with keys in several slots, since its previous call.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CrossSlotCommands(pub(super) Vec<String>);

impl Wire for CrossSlotCommands {
    const MAX_BYTES: usize = 16 << 10;
}

/// The heartbeat that a gateway sends to every node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Beat {
    pub(super) profile: GatewayProfile,

    /// The version (change count) of the gateway's copy of the settings. `None` if it has no copy yet.
    pub(super) settings_changes: Option<u64>,
    /// Whether the gateway is still disconnecting its clients, for example after a report of `CLIENT KILL`.
    pub(super) is_killing: bool,
    /// Whether the node must catch up with the leader before it replies, so that its report includes every change that
    /// was acknowledged before this call. Such a call does not count as a regular heartbeat.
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
    /// The settings that the gateway's user may see. Present only if they are newer than the gateway's copy.
    pub(super) settings: Option<Settings>,
    pub(super) controller: (ClusterController, ControllerState),
    pub(super) groups: Vec<GroupReport>,
    pub(super) status: NodeStatus,
    pub(super) key_counts: KeyCounts,
    /// Whether a `CLIENT KILL` has matched the gateway since its last heartbeat.
    pub(super) is_killed: bool,
}

impl Wire for Report {}

/// What a fenced node reports as the `trouble` in [`Report::status`], unless it has a health issue to report there.
///
/// Gateways compare this text, so it must not change. A separate field would change the encoding of the report, which
/// gateways of the previous release must still be able to decode.
pub(super) const FENCED: &str = "a standby has replaced this cluster";

impl Report {
    /// Whether the node refuses writes, because a promoted standby has replaced the cluster.
    pub(super) fn is_fenced(&self) -> bool {
        self.status.trouble.as_deref() == Some(FENCED)
    }
}

/// Identifies a cluster. The `id` alone is not enough, because a cluster that was wiped and restarted with the same
/// members gets the same `id`.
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

/// A poll of a group's change feed, with the filter for the keys and channels that the gateway needs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FeedPoll {
    pub(super) group: GroupId,
    pub(super) interest: Interest,
    /// The arguments of `Kv.News`.
    pub(super) question: Vec<u8>,
}

impl Wire for FeedPoll {
    const MAX_BYTES: usize = 4 << 10;
}

/// The kind of `GroupClient` call that a [`GROUP_CALL`] wraps.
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
