//! A request and its outcome, as the service and the state machine hold them in memory.
//!
//! In the log and on the wire, a request is a list of operations and its outcome a list of answers.
//! [`messages`](super::messages) converts between the two forms.

use std::sync::Arc;
use std::time::Instant;

use oarlock_keyspace::clock::Timestamp;
use oarlock_keyspace::commands::{DATA_COMMANDS, Flag, ReplySize};
use oarlock_keyspace::{
    Answers, Batch, Bytes, Callers, Keyspace, Level, LogEntry, Op, check_supported,
};
use oarlock_raft::{EntryId, Index};
use oarlock_sessions::table::ClientId;

/// One request to a group. `B` is the type of keys and values, which may borrow from a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceRequest<B = Bytes> {
    /// The client that sent the request.
    pub client: ClientId,
    /// The client's sequence number for the request, or 0 if the request needs no session.
    pub(crate) number: u64,
    /// The difference between this request's sequence number and that of its [predecessor](Self::predecessor), the
    /// request that must be executed first. It is 0 if there is no predecessor.
    pub(crate) predecessor_distance: u16,
    /// The client has acknowledged all requests with lower numbers, and never sends them again.
    pub(crate) acked_below: u64,
    /// What the group is asked to do.
    pub action: Action<B>,
    /// Says which operations belong to which client, or marks the request as a [fast attempt](Batch::fast_attempt).
    pub batch: Option<Batch>,
    /// The users whose permissions a node has checked for the operations, and the version of the ACL that it used.
    pub callers: Option<Callers>,
    /// The leader's timestamp. The state machine advances its clock to it before it executes the request.
    pub(crate) timestamp: Option<Timestamp>,
    /// When the front end last knew that the request's clients were connected. The sender uses it to stop retrying a
    /// write whose clients may have disconnected. It is not transmitted.
    pub admitted_at: Option<Instant>,
}

/// What a request asks of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action<B = Bytes> {
    /// Execute these operations on the store.
    Execute(Vec<Op<B>>),
    /// Pass a command to the group's shard state.
    CallShard {
        /// Whether the request must go through the log.
        writes: bool,
        /// Whether the answer [may be long](may_have_long_answer). If so, the request uses the bulk connection. The
        /// flag itself is not transmitted.
        has_long_answer: bool,
        /// The encoded command.
        command: B,
    },
    /// Return the *read index*: an entry that is at least as recent as every acknowledged write. A node that has
    /// applied that entry has caught up. This request never enters the log.
    AskReadIndex,
    /// Raise the feature level. Only an entry that a leader creates itself has this action.
    RaiseLevel {
        /// The new level.
        level: Level,
        /// The first release that supports that level.
        release: B,
    },
}

/// The outcome of a request that a group has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestOutcome {
    /// The group has executed the request.
    Answered(Answers),
    /// The leader's answer to [`Action::AskReadIndex`].
    ReadIndex(EntryId),
    /// Nothing was executed. The cluster is sharded, and the operations have bypassed the router that sends each key to
    /// the group that owns it.
    NotRouted {
        /// The index of the request's log entry, or 0 for a read. Every retry gets the same index. So the index can be
        /// used as a request id when the operations are forwarded to the group that owns their keys.
        index: Index,
    },
    /// Nothing was executed. The sender has omitted the request's metadata. The value is the group's feature level.
    LevelIsHigher(Level),
    /// This attempt of a gateway's request was not executed, because of `CLIENT PAUSE`. The answers mark all its
    /// operations as postponed.
    Paused(Answers),
    /// Nothing was executed, and the request is returned to the caller. The sender converts
    /// [`NotRouted`](Self::NotRouted) into this variant, so that the router can route the request and send it again.
    /// The router therefore need not keep a copy of every request in case the cluster has just become sharded.
    HandedBack(Arc<ServiceRequest>),
}

/// The part of a request that the state machine executes.
#[derive(Debug)]
pub(crate) enum Work<'a, B> {
    Ops { ops: &'a [Op<B>], batch: Option<&'a Batch> },
    Shard(ShardCall<'a>),
}

/// A command for the shard state of a group.
#[derive(Clone, Copy, Debug)]
pub struct ShardCall<'a> {
    /// The encoded command for the shard state.
    pub command: &'a [u8],
    /// Describes the operations within the command, if they are those of independent clients.
    pub batch: Option<&'a Batch>,
    /// The users of those operations. The shard state must [check](Keyspace::check_callers) them.
    pub callers: Option<&'a Callers>,
    /// The log entry in which `command` lies, if keys and values may point into it.
    pub entry: LogEntry<'a>,
}

/// When the leader executes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheduling {
    /// Immediately. Either the request is short, or it is a batch, in which a slow command is postponed instead of
    /// executed.
    AtOnce,
    /// Immediately with a small budget, and again in a slow-command slot if it exceeds that budget.
    FastAttempt,
    /// When it has a slow-command slot.
    Slot,
}

impl<B: AsRef<[u8]>> ServiceRequest<B> {
    /// The operations on the store. Only [`Action::Execute`] has any.
    pub(crate) fn ops(&self) -> &[Op<B>] {
        if let Action::Execute(ops) = &self.action { ops } else { &[] }
    }

    /// What the state machine executes for this request.
    pub(crate) fn work(&self) -> Work<'_, B> {
        let batch = self.batch.as_ref();
        let callers = self.callers.as_ref();
        match &self.action {
            Action::CallShard { command, .. } => {
                Work::Shard(ShardCall { command: command.as_ref(), batch, callers, entry: None })
            }
            _ => Work::Ops { ops: self.ops(), batch },
        }
    }

    /// Whether the permissions were checked against an older ACL than the one in `keyspace`.
    pub(crate) fn has_outdated_callers(&self, keyspace: &Keyspace) -> bool {
        self.callers.as_ref().is_some_and(|it| it.are_older_than(keyspace.settings().changes()))
    }

    /// The number of the client's request that must be executed before this one, if there is one.
    pub(crate) fn predecessor(&self) -> Option<u64> {
        let distance = u64::from(self.predecessor_distance);
        (distance > 0).then(|| self.number.saturating_sub(distance))
    }

    /// Whether the request is a batch that asks for the slow-command slot.
    pub(crate) fn takes_slow_slot(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.takes_slow_slot)
    }

    /// Whether the request only advances the clock.
    pub(crate) fn is_tick(&self) -> bool {
        self.timestamp.is_some() && self.number == 0 && self.work().is_empty()
    }

    /// Whether the request can bypass the log: it only reads, and has no sequence number.
    pub(crate) fn is_read(&self) -> bool {
        let only_reads = match &self.action {
            Action::Execute(ops) => ops.iter().all(Op::is_read),
            Action::CallShard { writes, .. } => !writes,
            Action::AskReadIndex => true,
            Action::RaiseLevel { .. } => false,
        };
        only_reads && self.number == 0 && self.predecessor_distance == 0
    }

    /// Whether this build is certain to execute the request exactly as every other build does.
    pub(crate) fn is_supported(&self) -> bool {
        !matches!(self.action, Action::RaiseLevel { .. }) && check_supported(self.ops()).is_ok()
    }

    /// Whether the leader must timestamp the request, even if no key has a deadline.
    pub(crate) fn needs_time(&self) -> bool {
        self.calls_shard() || self.ops().iter().any(Op::needs_time)
    }

    /// Decides when the leader executes the request, so that a slow request does not block the other
    /// clients.
    pub(crate) fn scheduling(&self) -> Scheduling {
        let is_unbounded = || self.calls_shard() || self.ops().iter().any(may_be_long);
        match &self.batch {
            Some(batch) if batch.takes_slow_slot => Scheduling::Slot,
            None if is_unbounded() => Scheduling::FastAttempt,
            _ => Scheduling::AtOnce,
        }
    }

    fn calls_shard(&self) -> bool {
        matches!(self.action, Action::CallShard { .. })
    }
}

impl ServiceRequest {
    /// Whether the answer to any of the request's operations [may be long](may_have_long_answer).
    pub(crate) fn may_have_long_answer(&self) -> bool {
        matches!(self.action, Action::CallShard { has_long_answer: true, .. })
            || self.ops().iter().any(may_have_long_answer)
    }

    /// Whether the request is a single cheap read from a front end, which the calling thread may serve itself instead
    /// of waking the applier. Requests from a program that embeds the store do not qualify. Their callback might start
    /// the next read, which would then recurse without limit.
    pub(crate) fn is_short_read(&self) -> bool {
        let is_fast = |words| DATA_COMMANDS.resolve(words).is_ok_and(|it| it.has(Flag::Fast));
        let is_short = match self.ops() {
            [Op::Get { .. }] => true,
            [Op::Command { words, .. }] => is_fast(words),
            _ => false,
        };
        is_short && self.callers.is_some() && !self.takes_slow_slot()
    }

    /// [Checks the callers](Keyspace::check_callers) of the operations on the store.
    pub(crate) fn check_callers(&mut self, keyspace: &Keyspace) {
        if let (Action::Execute(ops), Some(callers)) = (&mut self.action, &self.callers) {
            keyspace.check_callers(callers, ops.iter_mut(), self.batch.as_ref());
        }
    }

    /// The same request as a [fast attempt](Batch::fast_attempt).
    pub(crate) fn to_fast_attempt(&self) -> Self {
        Self { batch: Some(Batch::fast_attempt()), ..self.clone() }
    }
}

impl<B> Work<'_, B> {
    /// Whether there is nothing to execute, as in the request with which a clerk opens its session.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Ops { ops: [], batch: None })
    }
}

/// Whether the answer to `op` can hold more than one value.
pub fn may_have_long_answer(op: &Op) -> bool {
    let Some(words) = op.words() else {
        return matches!(
            op,
            Op::MGet { .. } | Op::Keys { .. } | Op::Scan { .. } | Op::ScanKind { .. }
        );
    };
    DATA_COMMANDS.resolve(words).is_ok_and(|command| {
        // A blocked client checks for data by sending its blocking pop as a read. The reply only says whether there is
        // an element, so it is short.
        let is_probe = op.is_read() && command.writes();
        !is_probe
            && !matches!(
                command.reply_size,
                ReplySize::Short | ReplySize::Value | ReplySize::ValueWithOption(_)
            )
    })
}

/// Whether the execution time of `op` can be out of proportion to its size.
fn may_be_long<B>(op: &Op<B>) -> bool {
    matches!(
        op,
        Op::Command { .. }
            | Op::Restricted { .. }
            | Op::Keys { .. }
            | Op::Scan { .. }
            | Op::ScanKind { .. }
            | Op::Sharded { .. }
    )
}
