//! The requests and replies of the key-value service. A request is encoded in the same way in the
//! log, from a clerk to a server, and from a follower to the leader.

use std::sync::Arc;

use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::commands::{DATA_COMMANDS, Group};
use oarlock_keyspace::{Answers, Batch, Bytes, Level, Op};
use oarlock_raft::{EntryId, PeerId, Vouch};
use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::service::read_index;
use crate::sessions::table::{ClientId, Refused};

/// The largest encoded request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 8 << 20;

/// The method that carries a [`KvCall`].
pub const KV_REQUEST: Method = Method::urgent("Kv.Request");

/// The method that asks a node for its [`crate::NodeStatus`].
pub const KV_STATUS: Method = Method::urgent("Kv.Status");

/// The method that asks a member for its [`crate::ClockReport`].
pub(crate) const KV_CLOCK: Method = Method::urgent("Kv.Clock");

/// One entry of the log: operations that are executed atomically, in order, and at most once.
///
/// `client` and `seq` form the request id, by which the session table recognises a duplicate. `B`
/// is the type of keys and values, which may borrow from the encoded request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request<B = Bytes> {
    /// The client that sent the request.
    pub client: ClientId,
    /// The client's sequence number for the request, counted from 1. A retry has the same number.
    /// In logs of earlier releases, the upper bits may name a [predecessor](Self::behind).
    pub seq: u64,
    /// The client promises never to send a request with a lower sequence number again: each of
    /// those has been answered or abandoned.
    pub acked_below: u64,
    /// The operations to execute.
    pub ops: Vec<Op<B>>,
}

/// The lower bits of [`Request::seq`] that hold the sequence number. The bits above them hold the
/// distance to the predecessor's number, or 0 if the request has no predecessor.
const NUMBER_BITS: u32 = 48;

/// The client of requests that need no session.
const NO_CLIENT: ClientId = ClientId { born: 0, nonce: 0 };

/// An upper bound on the bytes that a [`KvCall`] adds to its request.
const CALL_OVERHEAD_BYTES: usize = 64;

impl<B> Request<B> {
    /// An entry that only advances the replicated clock. It has no session.
    pub fn tick(stamp: Stamp) -> Self {
        Self { client: NO_CLIENT, seq: 0, acked_below: 0, ops: vec![Op::Stamp(Box::new(stamp))] }
    }

    /// Appends the leader's time as a last operation. The state machine advances its clock before
    /// it executes the other operations, and gives no answer for the stamp.
    pub fn stamp(&mut self, stamp: Stamp) {
        self.ops.push(Op::Stamp(Box::new(stamp)));
    }

    /// The client's sequence number for the request.
    pub fn number(&self) -> u64 {
        self.seq % (1 << NUMBER_BITS)
    }

    /// The sequence number of the predecessor: the client's request that must be executed before
    /// this one, if there is one.
    pub fn behind(&self) -> Option<u64> {
        let distance = self.seq >> NUMBER_BITS;
        (distance > 0).then(|| self.number().saturating_sub(distance))
    }

    /// Makes the client's request `other` the predecessor of this one. A request that has been
    /// answered or abandoned need not be named.
    ///
    /// # Panics
    ///
    /// If `other` is not lower than this request's number, or is lower by more than 65,535.
    #[deprecated(note = "send a request once the one before it is answered")]
    pub fn place_behind(&mut self, other: Option<u64>) {
        let number = self.number();
        let distance = other.map_or(0, |other| {
            assert!(other < number, "{number} cannot come behind {other}");
            number - other
        });
        assert!(distance >> (u64::BITS - NUMBER_BITS) == 0, "{distance} numbers apart");
        self.seq = distance << NUMBER_BITS | number;
    }
}

impl Request {
    /// An entry that only raises the level of the store. It has no session.
    ///
    /// # Panics
    ///
    /// If this build does not know `level`.
    pub fn raise_level(level: Level) -> Self {
        let release = level.first_release().expect("a leader raises to a level that it knows");
        let ops = vec![Op::RaiseLevel { level, release: release.into() }];
        Self { client: NO_CLIENT, seq: 0, acked_below: 0, ops }
    }
}

impl Wire for Request {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX;
}

/// A request on its way to a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvCall {
    /// `Some` if a server has forwarded the call, which is then not forwarded again. The content is
    /// ignored.
    pub forwarded: Option<Vouch>,
    /// The request. For a [read](Self::is_read), its client is ignored.
    pub request: Request,
}

impl KvCall {
    /// A call without a request id, which is enough for operations that only read.
    pub fn reading(ops: Vec<Op>) -> Self {
        let request = Request { client: NO_CLIENT, seq: 0, acked_below: 0, ops };
        Self { forwarded: None, request }
    }

    /// Marks the call as forwarded.
    ///
    /// A leader of an earlier release trusts a [`Vouch`] of its own term. No leader has term 0, so
    /// such a leader confirms its leadership with a majority before it serves a read.
    pub(crate) fn set_forwarded(&mut self) {
        self.forwarded = Some(Vouch { peer: PeerId(0), term: 0, applied: 0 });
    }

    /// Whether the call can bypass the log: it only reads, and has no sequence number.
    pub fn is_read(&self) -> bool {
        self.request.seq == 0 && self.request.ops.iter().all(Op::is_read)
    }

    /// How a leader whose store is at `level` keeps the call from holding up other clients.
    pub(crate) fn admission(&self, level: Level) -> Admission {
        let (ops, batch) = Batch::split(&self.request.ops);
        match batch {
            Some(batch) if batch.takes_turn => Admission::Turn,
            None if read_index::is_question(ops) => Admission::AtOnce,
            None if level >= Batch::LEVEL && ops.iter().any(may_be_long) => Admission::Trial,
            // The log of a lower level cannot hold a trial.
            None if ops.iter().any(is_script) => Admission::Turn,
            _ => Admission::AtOnce,
        }
    }

    /// The same call as a [trial](Batch::trial).
    pub(crate) fn to_trial(&self) -> Self {
        let mut trial = self.clone();
        trial.request.ops.push(Op::Batch(Batch::trial()));
        trial
    }

    /// The method by which to send the call. A call whose answer may be long uses the bulk
    /// connection, so that it delays no other call.
    pub(crate) fn method(&self) -> Method {
        let (ops, batch) = Batch::split(&self.request.ops);
        let takes_turn = batch.is_some_and(|batch| batch.takes_turn);
        if takes_turn || (self.is_read() && ops.iter().any(may_have_long_answer)) {
            return Method::bulk(KV_REQUEST.name);
        }
        KV_REQUEST
    }
}

/// When the leader executes a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The call is short, or is a batch that postpones its long commands.
    AtOnce,
    /// At once as a trial, and in a turn if the trial is postponed.
    Trial,
    /// When it is its turn.
    Turn,
}

/// Whether the time of `op` can be out of proportion to its length.
fn may_be_long(op: &Op) -> bool {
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

fn is_script(op: &Op) -> bool {
    let Op::Command { words, .. } = op else { return false };
    let command = words.first().and_then(|name| DATA_COMMANDS.find(name));
    command.is_some_and(|command| command.group == Group::Scripting)
}

fn may_have_long_answer(op: &Op) -> bool {
    match op {
        Op::Command { words, .. } => words.first().is_some_and(|name| {
            [b"MGET", b"KEYS", b"SCAN"].iter().any(|long| name.eq_ignore_ascii_case(*long))
        }),
        _ => {
            matches!(op, Op::MGet { .. } | Op::Keys { .. } | Op::Scan { .. } | Op::ScanKind { .. })
        }
    }
}

impl Wire for KvCall {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX + CALL_OVERHEAD_BYTES;
}

/// A call that waits at the leader, and the callback for its reply.
pub(crate) type QueuedCall = (Arc<KvCall>, Box<dyn FnOnce(KvReply) + Send>);

/// The reply of a server to a [`KvCall`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvReply {
    /// The request was executed, by this attempt or by an earlier one.
    Answers(Answers),
    /// The session table did not let the request execute.
    Refused(Refused),
    /// Not executed: this peer is not the leader.
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// Not executed: the request was appended to the log, but another entry replaced it.
    Superseded,
    /// The request was appended to the log, and this peer does not know whether it will be
    /// executed.
    Unknown {
        /// The request's entry in the log.
        id: EntryId,
    },
    /// Not executed: too many requests are waiting.
    Busy,
    /// Not executed: the request is too large, so a retry is of no use.
    TooLarge,
    /// This peer has stopped.
    Stopped {
        /// Whether the other peers may still execute the request.
        may_have_taken_effect: bool,
    },
    /// Not executed: the disks of a majority are full.
    NoSpace,
    /// The server that forwarded this read is to serve it. Only servers of earlier releases send
    /// this reply, and only to each other.
    ReadThere,
}

impl Wire for KvReply {
    const MAX_BYTES: usize = 64 << 20;

    fn len_hint(&self) -> usize {
        CALL_OVERHEAD_BYTES + if let Self::Answers(answers) = self { answers.len_hint() } else { 0 }
    }
}

#[cfg(test)]
mod tests;
