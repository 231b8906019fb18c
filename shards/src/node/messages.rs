//! What nodes send to the gates of groups, and what `oarlock group` sends to nodes.

use oarlock_kvserver::{Answer, Answers, Op, REQUEST_BYTES_MAX};
use oarlock_raft::PeerId;
use oarlock_rpc::Method;
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::error::Error;
use crate::group::messages::{MoveProgress, Step};
use crate::placement::{Move, Placement};
use crate::sessions::RequestId;
use crate::slots::{SlotSet, Slots};

/// The group that every cluster begins with. It holds the controller, and never leaves.
pub const FIRST: GroupId = GroupId(1);

/// The call in an `Op::Sharded`; part of the log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ShardCommand {
    /// Operations with their slots. A clerk's are of one slot, and have the name under which they count once.
    Ops(Vec<(u16, Op)>, Option<RequestId>),
    /// An operation on all that the group owns.
    Whole(Op),
    Step(Move, Step),
    /// To the first group, like the next two: a change of the configuration with this number. New groups get these members.
    Change(u64, GroupChange, Vec<String>),
    Settle(u64),
    Placement,
}

impl ShardCommand {
    pub(super) fn is_read(&self) -> bool {
        match self {
            Self::Ops(ops, _) => ops.iter().all(|(_, op)| op.is_read()),
            Self::Whole(op) => op.is_read(),
            other => matches!(other, Self::Placement),
        }
    }
}

impl Wire for ShardCommand {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX;
}

/// The answer to a [`ShardCommand`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ShardOutput {
    /// `OpError::NotRouted` for operations whose slot the group does not own.
    Answers(Answers),
    /// With the slots that the answer is about.
    Whole(SlotSet, Answer),
    Progress(MoveProgress),
    Placement(Placement),
    Failed(Error),
}

impl Wire for ShardOutput {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

/// The method of a [`GroupsCall`].
pub const GROUPS_CALL: Method = Method::urgent("Groups.Call");

/// What an operator asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GroupChange {
    /// So many more groups, with numbers that no group had.
    Add(u16),
    /// The group hands over its slots, and its directories are removed.
    Remove(GroupId),
    /// The slots go to this group.
    Move(Slots, GroupId),
}

/// Asks a node for a [`Report`], after a change of the configuration with this number, if there is one.
#[derive(Debug, Serialize, Deserialize)]
pub struct GroupsCall(pub Option<(u64, GroupChange)>);

impl Wire for GroupsCall {}

/// The answer to a [`GroupsCall`].
#[derive(Debug, Serialize, Deserialize)]
pub struct GroupsReply(pub Result<Report, Error>);

impl Wire for GroupsReply {}

/// The groups of a cluster.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The number of the last configuration whose moves are done.
    pub settled: u64,
    /// While slots move: how many have arrived, and of how many.
    pub moving: Option<(usize, usize)>,
    /// By number.
    pub groups: Vec<GroupReport>,
}

/// One group, as the node that was asked knows it.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupReport {
    /// Its number.
    pub group: GroupId,
    /// The node that leads it.
    pub leader: Option<PeerId>,
    /// The slots that it serves.
    pub slots: Vec<Slots>,
    /// The keys that it holds, with those that are being moved.
    pub keys: u64,
}
