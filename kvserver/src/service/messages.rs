//! The encodings of requests and replies in the log and on the network. This module also converts them to and from
//! their in-memory forms, [`ServiceRequest`] and [`RequestOutcome`].
//!
//! A [`Request`] has the same encoding in the log, from a clerk to a server, and from a follower to the leader. It is
//! one list of operations, in which the position gives some operations a special meaning:
//!
//! | in memory | in the list |
//! |---|---|
//! | [`Action::Execute`] | the operations |
//! | [`Action::CallShard`] | one [`Op::Sharded`] |
//! | [`Action::AskReadIndex`] | one read of a command that no table has |
//! | [`Action::RaiseLevel`] | one [`Op::RaiseLevel`], as the whole of an entry without a sequence number |
//! | the batch | then an [`Op::Batch`] |
//! | the callers | then an [`Op::Callers`] |
//! | the timestamp | last an [`Op::Timestamp`], in a log entry only |
//!
//! A clerk builds its own list, so it can put one of these special operations at a position where it has no special
//! meaning. Such a *stray* operation is treated as an ordinary operation of [`Action::Execute`], and the store answers
//! it with [`Answer::Nil`]. The exception is a stray `RaiseLevel`, for which the leader rejects the whole request.
//!
//! The batch layout (which operations belong to which client) and the callers (the ACL users) are request metadata.
//!
//! The encoding has no field names or tags, so no field of these types may be added, removed or reordered.

mod metadata;

pub(crate) use oarlock_front_end::REQUEST_BYTES_MAX;
use oarlock_keyspace::clock::Timestamp;
use oarlock_keyspace::{Answer, Answers, Batch, Bytes, Callers, Level, Op, OpError, Protocol};
use oarlock_raft::{EntryId, PeerId};
use oarlock_rpc::Method;
use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_sessions::table::{ClientId, Refused};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Serialize, Serializer};

use self::metadata::Metadata;
use crate::service::request::{Action, RequestOutcome, ServiceRequest, ShardCall, Work};

/// The method that carries a [`KvCall`].
pub const KV_REQUEST: Method = Method::urgent("Kv.Request");

/// The method for a [`KvCall`] that exceeds the size limit of `Kv.Request`. Clerks may not use it: the permission
/// check for their calls rejects it even for an unrestricted user.
pub const KV_LONG_REQUEST: Method = Method::bulk("Kv.LongRequest");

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
    /// The client's sequence number for the request, counted from 1. A retry has the same number. In a stored log, the
    /// upper bits may identify a *predecessor*: an earlier request of this client that must be executed first.
    pub seq: u64,
    /// The client promises never to send a request with a lower sequence number again: each of
    /// those has been answered or abandoned.
    pub acked_below: u64,
    /// The operations to execute.
    pub ops: Vec<Op<B>>,
}

/// The number of low bits of [`Request::seq`] that hold the sequence number. The remaining bits identify an earlier
/// request that must be executed first (the *predecessor*). They hold the difference between the two sequence numbers,
/// or 0 if there is no predecessor.
const NUMBER_BITS: u32 = 48;

/// The client of requests that need no session.
const NO_CLIENT: ClientId = ClientId { born: 0, nonce: 0 };

/// An upper bound on the bytes that a [`KvCall`] adds to its request.
const CALL_OVERHEAD_BYTES: usize = 64;

impl<B> Request<B> {
    /// An entry that only advances the replicated clock. It has no session.
    pub fn tick(timestamp: Timestamp) -> Self {
        Self {
            client: NO_CLIENT,
            seq: 0,
            acked_below: 0,
            ops: vec![Op::Timestamp(Box::new(timestamp))],
        }
    }

    /// Appends the leader's time as a last operation. The state machine advances its clock before
    /// it executes the other operations, and gives no answer for the timestamp.
    pub fn timestamp(&mut self, timestamp: Timestamp) {
        self.ops.push(Op::Timestamp(Box::new(timestamp)));
    }

    /// The client's sequence number for the request.
    pub fn number(&self) -> u64 {
        self.seq % (1 << NUMBER_BITS)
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

/// A marker type for encoding or decoding a [`Request`] or a [`KvCall`] without the codec's usual size limit for that
/// type. The caller must check the size itself.
#[derive(Serialize, Deserialize)]
pub(crate) struct AnyLength;

impl Wire for AnyLength {
    const IS_LONG: bool = true;
}

/// A request on its way to a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvCall {
    /// `Some` if a server has forwarded the call, which is then not forwarded again.
    pub forwarded: Option<Forwarded>,
    /// The request. For a [read](Self::is_read), its client is ignored.
    pub request: Request,
}

/// The mark of a call that a server has forwarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarded {
    /// Sent as zeros, and ignored.
    reserved: (u64, u64),
    /// This build sends 0. A node of release 0.5.0 whose replica lags may take the group for one of a level without
    /// request metadata. It then omits the metadata, and names that level here.
    assumed_level: u64,
}

impl KvCall {
    /// A call without a request id, which is enough for operations that only read.
    pub fn reading(ops: Vec<Op>) -> Self {
        let request = Request { client: NO_CLIENT, seq: 0, acked_below: 0, ops };
        Self { forwarded: None, request }
    }

    /// Whether the forwarding server has omitted the request's metadata. The leader must not execute such a request. It
    /// replies with [`RequestOutcome::LevelIsHigher`], and the server then sends the request again, whole.
    pub(crate) fn lacks_metadata(&self) -> bool {
        self.forwarded.is_some_and(|mark| mark.assumed_level != 0)
    }

    /// Whether the call can bypass the log: it only reads, and has no sequence number.
    pub fn is_read(&self) -> bool {
        self.request.seq == 0 && self.request.ops.iter().all(Op::is_read)
    }
}

impl ServiceRequest {
    /// The method by which to send the request. A request whose answer may be long uses the bulk
    /// connection, so that it delays no other call.
    pub(crate) fn method(&self) -> Method {
        if self.takes_slow_slot() || (self.is_read() && self.may_have_long_answer()) {
            return Method::bulk(KV_REQUEST.name);
        }
        KV_REQUEST
    }
}

impl Wire for KvCall {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX + CALL_OVERHEAD_BYTES;
}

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
    /// Not executed: the request has waited too long at the leader, or another entry has replaced it in the log.
    /// The sender should try again.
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
}

impl Wire for KvReply {
    const MAX_BYTES: usize = 64 << 20;
    const IS_LONG: bool = true;

    fn len_hint(&self) -> usize {
        CALL_OVERHEAD_BYTES + if let Self::Answers(answers) = self { answers.len_hint() } else { 0 }
    }
}

/// The name of the command that asks for the read index. It contains a space, so no Redis command has it.
const READ_INDEX_COMMAND: &[u8] = b"read index";

/// The first of the two answers to a request that was not routed.
const NOT_ROUTED: Answer = Answer::Error(OpError::NotRouted);

/// Appends `batch` to `ops`, as the wire format requires.
pub fn with_batch<B>(mut ops: Vec<Op<B>>, batch: Option<Batch>) -> Vec<Op<B>> {
    ops.extend(batch.map(Op::Batch));
    ops
}

fn read_index_question() -> Op {
    let words = vec![READ_INDEX_COMMAND.into()];
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words }
}

fn is_read_index_question(ops: &[Op]) -> bool {
    let [Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words }] = ops else {
        return false;
    };
    matches!(&words[..], [name] if **name == *READ_INDEX_COMMAND)
}

impl<B> Action<B> {
    /// The action of a list that has neither batch nor timestamp.
    fn from_list(mut ops: Vec<Op<B>>) -> Self {
        let is_alone = ops.len() == 1;
        match ops.pop_if(|op| is_alone && matches!(op, Op::Sharded { .. })) {
            Some(Op::Sharded { writes, call }) => {
                Self::CallShard { writes, has_long_answer: false, command: call }
            }
            _ => Self::Execute(ops),
        }
    }
}

impl Action {
    /// The operations that stand for this action in a list.
    pub fn into_ops(self) -> Vec<Op> {
        match self {
            Self::Execute(ops) => ops,
            Self::CallShard { writes, command, .. } => vec![Op::Sharded { writes, call: command }],
            Self::AskReadIndex => vec![read_index_question()],
            Self::RaiseLevel { level, release } => vec![Op::RaiseLevel { level, release }],
        }
    }
}

impl<B> ServiceRequest<B> {
    /// Reads the request in a log entry.
    pub(crate) fn from_entry(mut entry: Request<B>) -> Self {
        let may_raise = entry.number() == 0 && entry.ops.len() == 1;
        let is_taken = |op: &mut Op<B>| match op {
            Op::Timestamp(_) => true,
            Op::RaiseLevel { .. } => may_raise,
            _ => false,
        };

        let last = entry.ops.pop_if(is_taken);
        let mut request = Self::from_list(entry);
        match last {
            Some(Op::Timestamp(timestamp)) => request.timestamp = Some(*timestamp),
            Some(Op::RaiseLevel { level, release }) => {
                request.action = Action::RaiseLevel { level, release };
            }
            _ => {}
        }
        request
    }

    /// Extracts the request id, the metadata and the action.
    fn from_list(request: Request<B>) -> Self {
        let number = request.number();
        let Request { client, seq, acked_below, mut ops } = request;
        let callers = match ops.pop_if(|op| matches!(op, Op::Callers(_))) {
            Some(Op::Callers(callers)) => Some(callers),
            _ => None,
        };
        let batch = match ops.pop_if(|op| matches!(op, Op::Batch(_))) {
            Some(Op::Batch(batch)) => Some(batch),
            _ => None,
        };

        let predecessor_distance = (seq >> NUMBER_BITS) as u16;
        let action = Action::from_list(ops);
        Self {
            client,
            number,
            predecessor_distance,
            acked_below,
            action,
            batch,
            callers,
            timestamp: None,
            admitted_at: None,
        }
    }

    /// The length of the request's list without the callers and the timestamp.
    pub(crate) fn list_len(&self) -> usize {
        self.action_len() + usize::from(self.batch.is_some())
    }

    fn action_len(&self) -> usize {
        if let Action::Execute(ops) = &self.action { ops.len() } else { 1 }
    }

    fn seq(&self) -> u64 {
        u64::from(self.predecessor_distance) << NUMBER_BITS | self.number
    }
}

impl ServiceRequest {
    /// Creates a request without a request id. The request is normalized in the same way as one that a server decodes
    /// from the network. It therefore has the same effect whether it is executed locally or forwarded.
    pub fn new(action: Action, batch: Option<Batch>) -> Self {
        let action = match action {
            Action::Execute(ops) if batch.is_none() => return KvCall::reading(ops).request.into(),
            Action::Execute(ops) => Action::from_list(ops),
            other => other,
        };
        Self { action, batch, ..Self::from_list(KvCall::reading(Vec::new()).request) }
    }

    /// Whether the request tries to raise the level, also by a stray operation.
    pub(crate) fn has_raise(&self) -> bool {
        matches!(self.action, Action::RaiseLevel { .. })
            || self.ops().iter().any(|op| matches!(op, Op::RaiseLevel { .. }))
    }

    /// The same request on behalf of these `callers`.
    #[must_use]
    pub fn on_behalf_of(self, callers: Option<Callers>) -> Self {
        Self { callers: callers.filter(|callers| !callers.is_empty()), ..self }
    }

    /// The bytes of this request as a log entry.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        self.encode_with_timestamp(self.timestamp)
    }

    /// The same with another `timestamp`, so that a leader need not copy the request.
    pub(crate) fn encode_with_timestamp(
        &self,
        timestamp: Option<Timestamp>,
    ) -> Result<Vec<u8>, CodecError> {
        codec::encode_as::<AnyLength>(&self.as_request(timestamp))
    }

    /// Encodes this request as a forwarded [`KvCall`].
    pub(crate) fn encode_forwarded(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode_as::<AnyLength>(&(
            Some(Forwarded::default()),
            self.as_request(self.timestamp),
        ))
    }

    /// A value that serializes like a [`Request`], without copying the operations.
    fn as_request(&self, timestamp: Option<Timestamp>) -> impl Serialize {
        (self.client, self.seq(), self.acked_below, List { request: self, timestamp })
    }
}

/// Converts a request that a client has sent. Only a leader may add a timestamp or raise the feature level, so such
/// operations get no special meaning here, and stay among the ordinary operations.
impl From<Request> for ServiceRequest {
    fn from(request: Request) -> Self {
        let mut request = Self::from_list(request);
        if is_read_index_question(request.ops()) && request.batch.is_none() && request.is_read() {
            request.action = Action::AskReadIndex;
        }
        request
    }
}

impl From<ServiceRequest> for Request {
    fn from(request: ServiceRequest) -> Self {
        let seq = request.seq();
        let ServiceRequest { client, acked_below, action, batch, callers, timestamp, .. } = request;
        let mut ops = with_batch(action.into_ops(), batch);
        ops.extend(callers.map(Op::Callers));
        ops.extend(timestamp.map(|timestamp| Op::Timestamp(Box::new(timestamp))));
        Self { client, seq, acked_below, ops }
    }
}

/// Has the encoding of the list of operations in a [`Request`].
struct List<'a> {
    request: &'a ServiceRequest,
    timestamp: Option<Timestamp>,
}

impl Serialize for List<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { request: ServiceRequest { action, .. }, timestamp, .. } = self;
        let metadata = [
            self.request.batch.as_ref().map(Metadata::Batch),
            self.request.callers.as_ref().map(Metadata::Callers),
            timestamp.as_ref().map(Metadata::Timestamp),
        ];
        let len = self.request.action_len() + metadata.iter().flatten().count();
        let mut list = serializer.serialize_seq(Some(len))?;
        match action {
            Action::Execute(ops) => ops.iter().try_for_each(|op| list.serialize_element(op))?,
            Action::CallShard { writes, command, .. } => {
                list.serialize_element(&Op::Sharded { writes: *writes, call: command })?;
            }
            Action::AskReadIndex => list.serialize_element(&read_index_question())?,
            Action::RaiseLevel { level, release } => {
                list.serialize_element(&Op::RaiseLevel { level: *level, release })?;
            }
        }
        metadata.iter().flatten().try_for_each(|it| list.serialize_element(it))?;
        list.end()
    }
}

impl<'a> Work<'a, Bytes> {
    /// Reads a borrowed list of operations that has neither callers nor a timestamp.
    pub(crate) fn from_list(list: &'a [Op]) -> Self {
        match Batch::split(list) {
            ([Op::Sharded { call, .. }], batch) => {
                Self::Shard(ShardCall { command: call, batch, callers: None, entry: None })
            }
            (ops, batch) => Self::Ops { ops, batch },
        }
    }
}

impl<'a> ShardCall<'a> {
    /// Converts the call back to a plain `Op::Sharded`. A store without a shard state executes that operation instead,
    /// and answers it with `Nil`.
    pub(crate) fn to_stray_op(self) -> Op<&'a [u8]> {
        Op::Sharded { writes: false, call: self.command }
    }
}

impl RequestOutcome {
    /// Reads the `answers` to a request that executes operations, or calls a shard state.
    pub fn from_answers(answers: Answers) -> Self {
        match *answers {
            [Answer::Error(OpError::NotRouted), Answer::Integer(index)] => {
                Self::NotRouted { index: index.unsigned_abs() }
            }
            [Answer::Error(OpError::NotRouted), Answer::Nil, ref postponing @ ..]
                if !postponing.is_empty() =>
            {
                Self::Paused(postponing.to_vec().into())
            }
            _ => Self::Answered(answers),
        }
    }

    /// Reads the `answers` to a request with this `action`.
    pub(crate) fn from_answers_to(action: &Action, answers: Answers) -> Self {
        match (action, &*answers) {
            (Action::AskReadIndex, [Answer::Integer(index), Answer::Integer(term)]) => {
                Self::ReadIndex(EntryId::new(index.cast_unsigned(), term.cast_unsigned()))
            }
            _ => Self::from_answers(answers),
        }
    }
}

impl From<RequestOutcome> for Answers {
    fn from(outcome: RequestOutcome) -> Self {
        let integer = |number: u64| Answer::Integer(number.cast_signed());
        let pair = match outcome {
            RequestOutcome::Answered(answers) => return answers,
            RequestOutcome::Paused(postponing) => {
                return [&[NOT_ROUTED, Answer::Nil], &*postponing].concat().into();
            }
            RequestOutcome::ReadIndex(id) => [integer(id.index), integer(id.term)],
            RequestOutcome::NotRouted { index } => [NOT_ROUTED, integer(index)],
            RequestOutcome::LevelIsHigher(level) => {
                [Answer::Error(OpError::LevelIsHigher), integer(level.number().into())]
            }
            // The fallback to `None` applies to a request that is too large to encode. Only a local read can be that
            // large, because every other request has already been encoded for the log or the network.
            RequestOutcome::HandedBack(request) => {
                [NOT_ROUTED, Answer::from_value(request.encode().ok())]
            }
        };
        Self(pair.into())
    }
}

#[cfg(test)]
mod tests;
