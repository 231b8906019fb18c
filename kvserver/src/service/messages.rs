//! Requests as they travel: into the log, from a clerk to a server, and from a follower to the
//! leader.

use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::{Answers, Bytes, Op};
use oarlock_raft::{EntryId, PeerId, Vouch};
use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::sessions::table::{ClientId, Refused};

/// The largest encoded request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 8 << 20;

/// The method a [`KvCall`] is sent by.
pub const KV_REQUEST: Method = Method::urgent("Kv.Request");

/// The method that asks a node for its [`crate::NodeStatus`].
pub const KV_STATUS: Method = Method::urgent("Kv.Status");

/// The method that asks a member for its [`crate::ClockReport`].
pub(crate) const KV_CLOCK: Method = Method::urgent("Kv.Clock");

/// One entry of the log: operations that execute together, in order, once. Their keys and values are
/// their own, or borrowed from where the request was decoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request<B = Bytes> {
    /// The client that sent it.
    pub client: ClientId,
    /// The client's number for it, from 1; the same each time it is sent again. In logs of earlier releases the upper
    /// bits may say [behind which other request](Self::behind) it is to be executed.
    pub seq: u64,
    /// The client will never again send a request numbered below this one: each is answered or
    /// given up.
    pub acked_below: u64,
    /// What to do.
    pub ops: Vec<Op<B>>,
}

/// So many lower bits of [`Request::seq`] are the number. Those above it say how many numbers before it the
/// request is that comes first; 0 if none must.
const NUMBER_BITS: u32 = 48;

impl<B> Request<B> {
    /// An entry that only moves the state's clock. It has no session.
    pub fn tick(stamp: Stamp) -> Self {
        let client = ClientId { born: 0, nonce: 0 };
        Self { client, seq: 0, acked_below: 0, ops: vec![Op::Stamp(Box::new(stamp))] }
    }

    /// Adds the leader's time, behind the operations. The clock moves before they are executed. The stamp has no answer.
    pub fn stamp(&mut self, stamp: Stamp) {
        self.ops.push(Op::Stamp(Box::new(stamp)));
    }

    /// The client's number for it.
    pub fn number(&self) -> u64 {
        self.seq % (1 << NUMBER_BITS)
    }

    /// The number of the client's request that is to be executed before this one, if there is such a
    /// one.
    pub fn behind(&self) -> Option<u64> {
        let distance = self.seq >> NUMBER_BITS;
        (distance > 0).then(|| self.number().saturating_sub(distance))
    }

    /// Says behind which of the client's requests this one is to be executed. One that is answered, or
    /// given up, need not be said.
    ///
    /// # Panics
    ///
    /// If that has no lower number, or one that is lower by more than 65,535.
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

impl Wire for Request {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX;
}

/// A request on its way to a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvCall {
    /// Set if another server passed it on: then it is not passed on again. What it says has no effect.
    pub forwarded: Option<Vouch>,
    /// The request. If it only reads and has no number, its client means nothing.
    pub request: Request,
}

impl KvCall {
    /// Operations that only read: no session is needed.
    pub fn reading(ops: Vec<Op>) -> Self {
        let client = ClientId { born: 0, nonce: 0 };
        Self { forwarded: None, request: Request { client, seq: 0, acked_below: 0, ops } }
    }

    /// Notes that this server passes it on. No leader has term 0, so a leader of an earlier version proves to a majority that
    /// it still leads before it serves a read.
    pub(crate) fn set_forwarded(&mut self) {
        self.forwarded = Some(Vouch { peer: PeerId(0), term: 0, applied: 0 });
    }

    /// Whether the request only reads, and so need not go through the log. A request with a number goes through the log in
    /// any case.
    pub fn is_read(&self) -> bool {
        self.request.seq == 0 && self.request.ops.iter().all(Op::is_read)
    }

    /// The method to send it by. A call with a long answer goes over a connection of its own, so that no other call waits
    /// behind it.
    pub(crate) fn method(&self) -> Method {
        let may_be_long = |op: &Op| match op {
            Op::Command { words, .. } => words.first().is_some_and(|name| {
                [b"MGET", b"KEYS", b"SCAN"].iter().any(|long| name.eq_ignore_ascii_case(*long))
            }),
            _ => matches!(op, Op::MGet { .. } | Op::Keys { .. } | Op::Scan { .. }),
        };
        if self.is_read() && self.request.ops.iter().any(may_be_long) {
            return Method::bulk(KV_REQUEST.name);
        }
        KV_REQUEST
    }
}

impl Wire for KvCall {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX + 64;
}

/// The reply of a server to a [`KvCall`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvReply {
    /// Executed, now or when it was first sent.
    Answers(Answers),
    /// The session's rules forbid executing it.
    Refused(Refused),
    /// Not executed: this peer does not lead, and `leader` may.
    NotLeader {
        /// Who leads, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// Appended, but another entry took its place: not executed.
    Superseded,
    /// Appended; whether it will be executed is not known here.
    Unknown {
        /// The entry.
        id: EntryId,
    },
    /// Not executed: too much is waiting already.
    Busy,
    /// Not executed, and never will be: it is too large.
    TooLarge,
    /// This peer has stopped.
    Stopped {
        /// Whether the request may be executed all the same.
        may_have_taken_effect: bool,
    },
    /// Not executed: the disks of a majority are full.
    NoSpace,
    /// A read, left to the server that passed it on. Only servers of earlier versions say this, to such servers.
    ReadThere,
}

impl Wire for KvReply {
    const MAX_BYTES: usize = 64 << 20;
}

#[cfg(test)]
mod tests;
