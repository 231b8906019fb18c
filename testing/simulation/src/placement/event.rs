//! The events of the placement simulation: messages that arrive, work that completes, and timers.

use std::rc::Rc;
use std::time::Instant;

use oarlock_raft::simulation::{Reply, Request};
use oarlock_raft::{Index, PeerId};
use oarlock_shards::GroupId;
use oarlock_shards::rules::{NodeReport, Output, ProcessId, ShardRequest};

/// Identifies one incarnation of a replica, from its start until it stops. Events for an incarnation that has stopped
/// are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(super) node: PeerId,
    pub(super) group: GroupId,
    pub(super) number: u64,
}

/// A remote call from one replica to another of its group.
#[derive(Clone, Debug)]
pub(crate) struct RaftCall {
    pub(super) caller: Run,
    pub(super) callee: PeerId,
    /// Identifies the call within the caller's run.
    pub(super) number: u64,
    pub(super) deadline: Instant,
    pub(super) request: Rc<Request>,
}

/// The sender of a call to a group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Client(usize),
    /// The migration with this position in the node's migrator.
    Migration(usize),
    /// A newly started node process, which must catch up with group 1 (the cluster's metadata) before it acts.
    StartingProcess(ProcessId),
    /// A node that sends a command without waiting for the reply.
    FireAndForget,
}

/// Identifies one attempt of a call to a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    pub(super) caller: Caller,
    /// The node that sends the call.
    pub(super) node: PeerId,
    /// Unique in the run.
    pub(super) attempt: u64,
}

/// How a call to a group has ended.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Answered(Output),
    /// The first group had committed its log up to this index.
    ReadIndex(Index),
    /// The replica is not running, or is not the leader.
    Missed,
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    RaftRequest(RaftCall),
    RaftCallEnded {
        caller: Run,
        number: u64,
        reply: Option<Reply>,
    },
    LogWritten(Run),
    SnapshotWritten(Run),
    Timer(Run),

    /// A call arrives at `replica`. If the call carries no request, it asks the replica for its read index.
    Call {
        ticket: Ticket,
        group: GroupId,
        replica: PeerId,
        request: Option<Rc<ShardRequest>>,
    },
    CallEnded(Ticket, Outcome),
    /// `node` sends a delayed duplicate of an earlier call. No caller waits for the reply.
    LateCopy {
        node: PeerId,
        group: GroupId,
        request: Rc<ShardRequest>,
    },
    /// The caller tries again, unless this attempt has been answered.
    Retry(Ticket),

    /// A node process does its periodic work: it manages its replicas (the supervisor) and polls the other nodes (the
    /// report collector).
    SupervisorTick(PeerId, ProcessId),
    ReportQuestion {
        from: (PeerId, ProcessId),
        to: PeerId,
    },
    ReportAnswer {
        from: PeerId,
        to: (PeerId, ProcessId),
        report: Option<NodeReport>,
    },

    ClientWakes(usize),
    AdministratorWakes,
    /// The administrator takes the next step of a membership change.
    AdministratorPolls,
    AdministratorCancels,

    /// The next of the faults that come at random times.
    Fault,
    /// A fault that follows a step of the controller.
    FaultAt(PeerId),
    /// The leader of each group except group 1 transfers its leadership to this node, if the node is a voter in that
    /// group.
    Elect(PeerId),
    Start(PeerId),
    /// A node that was removed is stopped permanently.
    Decommission(PeerId),
    Reconnect,
}
