//! The events of the cluster simulation: messages that arrive, work that completes, and timers.

use std::rc::Rc;
use std::time::Instant;

use oarlock_keyspace::commands::Attempt as WaitAttempt;
use oarlock_kvserver::{ClockReport, KvReply, Level, Request as KvRequest};
use oarlock_raft::simulation::{Reply, Request};
use oarlock_raft::{Change, ChangeError, ChangeState, EntryId, PeerId};

/// Identifies one process of a node, from its start until it stops. Events for a dead process are
/// dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub(crate) node: PeerId,
    pub(crate) incarnation: u64,
}

/// Identifies one attempt of a leader to raise the feature level, in which it asks every member for the highest level
/// that the member supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RoundId {
    pub(crate) leader: ProcessId,
    pub(crate) began: Instant,
}

/// A remote call from one peer to another.
#[derive(Clone, Debug)]
pub(crate) struct RaftCall {
    pub(crate) caller: ProcessId,
    pub(crate) callee: PeerId,
    /// Identifies the call within the calling process.
    pub(crate) number: u64,
    /// When the call times out.
    pub(crate) deadline: Instant,
    pub(crate) request: Rc<Request>,
}

/// One attempt of a clerk to have an operation executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// The operation's number, which is unique in the run.
    pub(crate) operation: u64,
    /// Rises with each retry of the operation.
    pub(crate) number: u32,
}

/// A node's reply to a clerk.
#[derive(Clone, Debug)]
pub(crate) struct ClerkReply {
    pub(crate) node: PeerId,
    pub(crate) attempt: Attempt,
    pub(crate) reply: KvReply,
}

/// A read that `reader` serves from its own state, once a leader has given it the read index.
#[derive(Clone, Debug)]
pub(crate) struct FollowerRead {
    pub(crate) reader: ProcessId,
    pub(crate) attempt: Attempt,
    pub(crate) request: KvRequest,
}

/// Identifies one attempt of a client that waits for a job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    pub(crate) process: ProcessId,
    pub(crate) client: usize,
    /// Rises with each attempt of the client.
    pub(crate) number: u64,
}

/// A node's answer to a request for a membership change.
pub(crate) type ChangeAnswer = Result<ChangeState, ChangeError>;

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A peer's request arrives at the callee.
    RaftRequest(RaftCall),
    /// The caller gets the reply, or learns that none will come.
    RaftCallEnded { call: RaftCall, reply: Option<Reply> },
    /// The disk completes the write of the log writer.
    LogWritten(ProcessId),
    /// The snapshot thread completes its snapshot.
    SnapshotWritten(ProcessId),
    /// The deadline of one of the peer's threads has come.
    Timer(ProcessId),

    /// A clerk's think time is over.
    ClerkWakes { clerk: usize },
    /// A clerk's request arrives at a node.
    ClerkRequest { node: PeerId, attempt: Attempt, request: Rc<KvRequest> },
    /// A clerk's read arrives at `node`, which will ask `leader` for the read index.
    FollowerReadRequest { node: PeerId, leader: PeerId, attempt: Attempt, request: Rc<KvRequest> },
    /// The request for a read index arrives at the supposed leader.
    ReadIndexRequest { leader: PeerId, read: Rc<FollowerRead> },
    /// The read index arrives at the reader.
    ReadIndexReply { read: Rc<FollowerRead>, read_index: EntryId },
    /// A node's reply arrives at a clerk.
    ClerkReply(ClerkReply),
    /// A clerk stops waiting for the reply to an attempt.
    ClerkTimeout(Attempt),

    /// The administrator considers a new membership change.
    AdministratorWakes,
    /// The administrator repeats its request, unless it has made a later attempt meanwhile.
    AdministratorTimeout { attempt: u64 },
    /// A request for a membership change arrives at a node.
    ChangeRequest { node: PeerId, change_id: u64, change: Rc<Change> },
    /// A node's answer arrives at the administrator.
    ChangeReply { change_id: u64, answer: ChangeAnswer },

    /// Every node reads its clocks.
    ClockTick,
    /// One node's report of the time arrives at another.
    ClockReport { from: PeerId, to: PeerId, report: ClockReport },

    /// Each leader gets a request about a job queue.
    QueueTick,
    /// The clients of each node begin to wait for a job, or give up.
    WaiterTick,
    /// A blocked client that was woken gets to run.
    WaiterWakes { process: ProcessId, client: usize },
    /// A waiter's probe or pop arrives at the supposed leader.
    WaiterRequest { leader: PeerId, ticket: Ticket, attempt: WaitAttempt },
    /// The leader's reply arrives at the waiter's node.
    WaiterReply { ticket: Ticket, reply: KvReply },

    /// The operator and the leaders take their next steps of an upgrade.
    UpgradeTick,
    /// A leader's query for the supported feature level arrives at a member.
    LevelQuestion { round: RoundId, to: PeerId },
    /// The member's answer arrives at the leader.
    LevelAnswer { round: RoundId, from: PeerId, offer: Level },

    /// A random fault hits a random node.
    Fault,
    /// A fault hits a leader that has just appended a configuration.
    FaultAfterChange { leader: PeerId },
    /// A node starts, unless it is running.
    Start(PeerId),
    /// A full disk has free space again.
    DiskHasRoom(PeerId),
    /// Every cut link works again.
    Reconnect,
}
