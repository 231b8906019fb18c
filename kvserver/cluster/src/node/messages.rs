//! The commands that nodes send to the shard state of a group, and the calls that `oarlock group`
//! sends to a node.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_kvserver::{Answer, Answers, Bytes, Op, Settings, sharding};
use oarlock_raft::PeerId;
use oarlock_rpc::Method;
use oarlock_rpc::codec::{self, CodecError, Wire};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::controller::cluster::{ClusterController, GroupChange};
use crate::error::Error;
use crate::group::messages::{MoveProgress, Step};
use crate::placement::{Move, Placement};
use crate::replicas::desired::PlacementStep;
use crate::replicas::plan::Action;
use crate::sessions::RequestId;
use crate::slots::{SlotSet, Slots};

/// A command for the shard state of a group.
///
/// It travels encoded in a request of the store, and is stored in the group's log. So the order of
/// variants and fields is part of the format on disk.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ShardCommand<Ops = Vec<(u16, Op)>> {
    /// Executes operations, each given with its slot. A clerk's operations share a slot, and carry
    /// a request id for deduplication.
    Ops { ops: Ops, request_id: Option<RequestId> },
    /// Executes an operation that is sent to every group, such as `DBSIZE` or `SCRIPT LOAD`.
    Broadcast(Op),
    /// Applies one step of a move.
    Step(Move, Step),
    /// Group 1 only: applies `change` to the configuration, provided that `settled` is still the number of the latest
    /// configuration. Groups that the change adds get `members` as their addresses.
    Change { settled: u64, change: GroupChange, members: Vec<String> },
    /// First group only: reports that all moves of the configuration with this number are done.
    Settle(u64),
    /// First group only: asks where the slots are.
    Placement,
    /// From level 2 on: passes the first group's settings on to another group.
    AdoptSettings(Settings),
    /// First group only, from level 2 on: changes the desired placement, if it still has this `version`.
    Reconcile { version: u64, step: PlacementStep },
    /// Group 1 only, from feature level 2 on: starts to roll back the change in progress. `settled` is the number of
    /// the configuration before that change.
    Withdraw { settled: u64, reason: String },
    /// Group 1 only, from feature level 2 on: reports the outcome of rolling back configuration `num`. The moves in
    /// `kept` were cancelled, and all its other moves have finished.
    SettleWithdrawn { num: u64, kept: Vec<Move> },
    /// From level 2 on: asks for the source of the script with this hash.
    Script(Bytes),
}

/// A command that borrows its keys and values from the encoded bytes.
pub(super) type InPlace<'a> = ShardCommand<Vec<(u16, Op<&'a [u8]>)>>;

impl ShardCommand {
    /// Converts a planner's `action` into a command for group 1. `controller` is the state from which the action was
    /// planned. Returns `None` if the action is a Raft membership change of group 1, which needs no command.
    pub(super) fn from_action(controller: &ClusterController, action: &Action) -> Option<Self> {
        let version = controller.desired().version;
        let settled = controller.placement.settled.num();
        match action {
            Action::Steer(step) => Some(Self::Reconcile { version, step: step.clone() }),
            Action::Withdraw(_) => Some(Self::Withdraw { settled, reason: action.to_string() }),
            Action::Release(_) => None,
        }
    }

    /// Encodes this command as the action of a request to a group.
    pub(super) fn to_action(&self) -> Result<sharding::Action, CodecError> {
        let command = codec::encode(self)?.into();
        let has_long_answer = self.may_have_long_answer();
        Ok(sharding::Action::CallShard { writes: !self.is_read(), has_long_answer, command })
    }

    fn may_have_long_answer(&self) -> bool {
        match self {
            Self::Ops { ops, .. } => ops.iter().any(|(_, op)| sharding::may_have_long_answer(op)),
            Self::Broadcast(op) => sharding::may_have_long_answer(op),
            _ => false,
        }
    }

    /// Whether the command changes nothing, and so needs no log entry.
    pub(super) fn is_read(&self) -> bool {
        match self {
            Self::Ops { ops, .. } => ops.iter().all(|(_, op)| op.is_read()),
            Self::Broadcast(op) => op.is_read(),
            Self::Placement | Self::Script(_) => true,
            _ => false,
        }
    }
}

impl Wire for ShardCommand {
    // The size limit is that of the request which carries the command.
    const IS_LONG: bool = true;
}

/// The answer to a [`ShardCommand`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ShardOutput {
    /// One answer for each operation; `OpError::NotRouted` where the group does not own the slot.
    Answers(Answers),
    /// The group's answer to a broadcast, which covers the slots in `owned`.
    Broadcast { owned: SlotSet, answer: Answer },
    /// The answer to `Step`, `Settle` and `AdoptSettings`.
    Progress(MoveProgress),
    /// The answer to `Placement`, and to a `Change` that was accepted.
    Placement(Placement),
    /// A change was refused, or the session table rejected a request id.
    Failed(Error),
    /// Up to feature level 2: the reply of group 1 to a command that has changed the settings. `settings` are the new
    /// settings.
    Configured { answer: Answer, settings: Settings },
    /// The answer to `Script`.
    Script(Option<Bytes>),
    /// Above feature level 2: the reply of group 1 to a settings command. The node must send `settings` to the listed
    /// `groups`, and may pass `answer` on to the client once they all have them.
    ConfiguredFor { groups: Vec<GroupId>, answer: Answer, settings: Settings },
}

impl ShardOutput {
    /// The store's answers to the operations of clients.
    pub(super) fn answers(&self) -> &[Answer] {
        match self {
            Self::Answers(answers) => answers,
            Self::Broadcast { answer, .. } => std::slice::from_ref(answer),
            _ => &[],
        }
    }
}

impl Wire for ShardOutput {
    const IS_LONG: bool = true;

    fn len_hint(&self) -> usize {
        let other_bytes = if let Self::Answers(_) = self { 16 } else { 4096 };
        other_bytes + self.answers().iter().map(Answer::cost_bytes).sum::<usize>()
    }
}

/// The RPC method that takes a [`GroupsCall`].
pub const GROUPS_CALL: Method = Method::urgent("Groups.Call");

/// Asks a node for a [`Report`], and optionally for a change first.
///
/// The number that accompanies the change is [`Report::settled`] from an earlier report. The change fails with
/// [`Error::Superseded`] if another one has been made since.
#[derive(Debug, Serialize, Deserialize)]
pub struct GroupsCall(pub Option<(u64, GroupChange)>);

impl Wire for GroupsCall {}

/// The answer to a [`GroupsCall`].
#[derive(Debug, Serialize, Deserialize)]
pub struct GroupsReply(pub Result<Report, Error>);

impl Wire for GroupsReply {}

/// The state of a cluster's groups.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The number of the last configuration whose moves are all done.
    pub settled: u64,
    /// While a change is under way: how many slots have arrived, and how many move in total.
    pub moving: Option<(usize, usize)>,
    /// The groups, in ascending order.
    pub groups: Vec<GroupReport>,
}

/// The state of one group, as far as the reporting node knows it.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupReport {
    /// The group's number.
    pub group: GroupId,
    /// The node that leads the group.
    pub leader: Option<PeerId>,
    /// The slots that the group serves.
    pub slots: Vec<Slots>,
    /// The number of keys in the group's store. A key that is moving may count in both groups.
    pub keys: u64,
}

/// The slots of one group, as far as one of its replicas has applied their moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlotOwnership {
    /// The slots that the group serves.
    pub owned: Vec<Slots>,
    /// The slots that the group has stopped serving, without knowing yet that their new group has taken them over.
    pub released: Vec<Slots>,
}

/// The RPC method that asks a node for an [`Overview`].
pub const GROUPS_OVERVIEW: Method = Method::urgent("Groups.Overview");

/// Where the replicas are and what the controller waits for, as far as one node knows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Overview {
    /// Like [`Report::settled`], as far as this node has applied the controller's log.
    pub settled: u64,
    /// The replication factor of each group; `None` if every node should have a replica.
    pub replicas: Option<u8>,
    /// For each group except group 1, the nodes that should have its replicas.
    pub nodes_of: BTreeMap<GroupId, BTreeSet<PeerId>>,
    /// For each group, the nodes in `nodes_of` whose replicas are not voters yet, according to the group's leader.
    pub arriving: BTreeMap<GroupId, BTreeSet<PeerId>>,
    /// The zones of the nodes that have one.
    pub zones: BTreeMap<PeerId, String>,
    /// The nodes that are being drained.
    pub leaving: BTreeSet<PeerId>,
    /// Whether no replica is being moved, and no node is being drained.
    pub is_at_rest: bool,
    /// Whether the slot migration in progress is being rolled back.
    pub is_withdrawing: bool,
    /// A message for the operator about each operation in progress, and each condition that is being waited for.
    pub waits: Vec<String>,
    /// The number of the configuration that was withdrawn last, and the reason.
    pub withdrawn: Option<(u64, String)>,
}

impl Wire for Overview {}
