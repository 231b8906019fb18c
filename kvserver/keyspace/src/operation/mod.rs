//! The operations that a client can send to the store.
//!
//! An [`Op::Command`] carries any Redis data command. The other variants are the *typed* operations: the library's API,
//! which a program can use without the Redis protocol. Operations are stored in the log, so the order of the variants
//! and of their fields must not change. No variant contains another operation, so decoding one never recurses.

mod answer;
mod batch;
mod callers;
mod error;
mod limits;
mod receipt;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use answer::{Answer, Answers};
pub(crate) use batch::LinkedPart;
pub use batch::{Batch, ClientFlags};
pub use callers::{Caller, Callers, LoginCheck};
pub use error::OpError;
pub use limits::{
    ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, ELEMENT_BYTES_MAX, KEY_BYTES_MAX, PATTERN_BYTES_MAX,
    VALUE_BYTES_MAX,
};
pub(crate) use limits::{
    LEASE_BYTES_MAX, LEASE_BYTES_RESERVED, LEASES_MAX, SMALL_POP_BYTES_MAX, UNIT_WORK_BYTES_MAX,
    UNIT_WORK_STEPS_MAX,
};
pub(crate) use receipt::CONFIRMATION_SECONDS_MAX;
pub use receipt::{Confirmation, LeaseUpdate, Leased, Receipt, Terms};

use crate::bytes::Bytes;
use crate::clock::Timestamp;
use crate::level::Level;

/// One operation on the store. An operation that names no database is on database 0.
///
/// `B` is the type of its keys and values, which it owns or borrows from an entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Op<B = Bytes> {
    /// The value: [`Answer::Bytes`] or [`Answer::Nil`].
    Get {
        /// The key.
        key: B,
    },
    /// The values of several keys: [`Answer::List`].
    MGet {
        /// The keys, in the order of the answer.
        keys: Vec<B>,
    },
    /// The length of the value, 0 without one: [`Answer::Integer`].
    StrLen {
        /// The key.
        key: B,
    },
    /// How many of the keys exist, a repeated one counted each time: [`Answer::Integer`].
    Exists {
        /// The keys.
        keys: Vec<B>,
    },
    /// How many keys there are: [`Answer::Integer`].
    DbSize,
    /// Some of the keys, and the cursor of the next page: [`Answer::Page`].
    ///
    /// A key that exists throughout the scan is returned exactly once. The cursor is valid on every replica and after a
    /// restart.
    Scan {
        /// Where to begin: 0, or the last page's cursor.
        cursor: u64,
        /// Approximately how many keys to examine. At least one is examined.
        count: u64,
        /// Only keys that match, in the glob language of `KEYS`.
        pattern: Option<B>,
    },
    /// All keys that match a glob pattern, in no particular order: [`Answer::List`].
    Keys {
        /// The pattern.
        pattern: B,
    },
    /// Sets the value: [`Answer::Ok`].
    Put {
        /// The key.
        key: B,
        /// The new value.
        value: B,
    },
    /// Sets the value if `condition` holds.
    ///
    /// With `get`, the answer is the previous value, whether or not the condition held. Without
    /// `get`, it is [`Answer::Ok`] if the value was set, and [`Answer::Nil`] if not.
    Set {
        /// The key.
        key: B,
        /// The new value.
        value: B,
        /// When to set it.
        condition: Condition<B>,
        /// Whether to answer with the previous value.
        get: bool,
    },
    /// Appends to the value, or sets it: [`Answer::Integer`], the new length.
    Append {
        /// The key.
        key: B,
        /// What to append.
        value: B,
    },
    /// Adds to a value that is a decimal number, or to 0: [`Answer::Integer`], the new number.
    IncrBy {
        /// The key.
        key: B,
        /// What to add.
        by: i64,
    },
    /// Deletes the key and answers with its value.
    GetDel {
        /// The key.
        key: B,
    },
    /// Deletes keys: [`Answer::Integer`], how many there were.
    Del {
        /// The keys.
        keys: Vec<B>,
    },
    /// Deletes the key if it exists and `condition` holds: [`Answer::Integer`], 1 or 0.
    DelIf {
        /// The key.
        key: B,
        /// When to delete it.
        condition: Condition<B>,
    },
    /// Sets several values, a repeated key to its last one: [`Answer::Ok`].
    MSet {
        /// Keys and values.
        pairs: Vec<(B, B)>,
    },
    /// Sets several values if none of the keys exists: [`Answer::Integer`], 1 or 0.
    MSetNx {
        /// Keys and values.
        pairs: Vec<(B, B)>,
    },
    /// [`Op::Set`], for a key that expires.
    ///
    /// `Put`, `Set` and `MSet` remove a key's expiry; `Append` and `IncrBy` keep it.
    SetExpiring {
        /// The key.
        key: B,
        /// The new value.
        value: B,
        /// When to set it.
        condition: Condition<B>,
        /// Whether to answer with the previous value.
        get: bool,
        /// When it expires.
        expiry: Expiry,
    },
    /// Changes the expiry of the key if it exists and `condition` holds: [`Answer::Integer`], 1 or 0.
    Expire {
        /// The key.
        key: B,
        /// When to change it.
        condition: Condition<B>,
        /// When the key expires.
        expiry: Expiry,
    },
    /// In how many milliseconds the key expires: [`Answer::Integer`]. The answer is -1 for a key
    /// without an expiry, and -2 for a missing key.
    TimeToLive {
        /// The key.
        key: B,
    },
    /// The index of this request in the log: [`Answer::Integer`]. Later requests have higher
    /// indexes, so the answer can serve as the fencing token of a lock.
    Index,
    /// Starts watching a key, which need not exist: [`Answer::Integer`], the token for [`Op::IfUnchanged`].
    Watch {
        /// The database.
        db: u8,
        /// The key.
        key: B,
    },
    /// Guards a transaction: [`Answer::Ok`] if no watched key was written or has expired since its
    /// [`Op::Watch`].
    ///
    /// Otherwise this operation and the `ops` operations after it answer [`Answer::Nil`]. The store may forget a watch
    /// after 65,536 later watches. A forgotten watch is treated as if its key had changed.
    IfUnchanged {
        /// The keys.
        watched: Vec<Watched<B>>,
        /// This many operations after this one are executed only if this one answers `Ok`.
        ops: u32,
    },
    /// Any Redis command on data: [`Answer::Reply`].
    Command {
        /// The database.
        db: u8,
        /// The version of the protocol in which the reply is encoded.
        protocol: Protocol,
        /// Whether the request goes through the log. If not, a command that may write is refused.
        writes: bool,
        /// The command's name and its arguments.
        words: Vec<B>,
    },
    /// The leader's timestamp, which the leader adds as the last operation of a request. A timestamp that a client
    /// sends has no effect.
    Timestamp(Box<Timestamp>),
    /// A call to one group of a sharded cluster. It is the only operation of its request.
    #[doc(hidden)]
    Sharded { writes: bool, call: B },
    /// Raises the store's feature level. Only the leader submits it, as the only operation of a request without a
    /// session.
    ///
    /// A build that does not know the level stops at this log entry.
    RaiseLevel {
        /// The new level.
        level: Level,
        /// Its [first release](Level::first_release).
        release: B,
    },
    /// As the last operation of a request, marks the others as the commands of independent clients.
    Batch(Batch),
    /// Acks, nacks or extends a lease on popped elements. The result is an [`Answer::Integer`]: 1 if the
    /// lease was still pending, and otherwise 0.
    ///
    /// The operation may be sent any number of times. No limit of a [`Batch`] or of `maxmemory` refuses it.
    UpdateLease {
        /// From [`Answer::Leased`].
        receipt: Receipt,
        /// What becomes of the elements.
        update: LeaseUpdate,
    },
    /// Like [`Op::Scan`], but returns only keys of the type with the number `kind`. Only the router of a sharded
    /// cluster creates this operation, from feature level 2 on.
    #[doc(hidden)]
    ScanKind { cursor: u64, count: u64, pattern: Option<B>, kind: u8 },
    /// [`Op::Command`] for a script whose commands are checked against the permissions of `user`. Nodes create it, from
    /// feature level 2 on.
    #[doc(hidden)]
    Restricted { db: u8, protocol: Protocol, writes: bool, words: Vec<B>, user: B },
    /// Names the ACL user on whose behalf each operation of the request runs. It comes after the `Batch` operation.
    /// Nodes add it, from feature level 3 on.
    #[doc(hidden)]
    Callers(Callers),
    /// Replaces an operation for which its caller has lost the permission.
    ///
    /// It exists only in memory, and must stay the last variant, because it has no number in the encoding.
    #[doc(hidden)]
    #[serde(skip)]
    Denied(OpError),
}

/// When a key expires. A time that has already been reached deletes the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expiry {
    /// The key stays until it is deleted.
    Never,
    /// The key keeps its expiry. A new key gets none.
    Keep,
    /// This many milliseconds after the operation. Leader changes and wall clock jumps never make the key expire
    /// sooner.
    AfterMillis(u64),
    /// At this time of the cluster's clock, in milliseconds since the Unix epoch. From feature level 4 on, this holds
    /// even across an outage.
    AtUnixMillis(u64),
}

impl From<Duration> for Expiry {
    /// After this time, rounded up to milliseconds.
    fn from(time: Duration) -> Self {
        Self::AfterMillis(time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX))
    }
}

/// A key that is watched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watched<B = Bytes> {
    /// The database.
    pub db: u8,
    /// The key.
    pub key: B,
    /// The answer to [`Op::Watch`].
    pub token: i64,
}

/// Which version of the Redis protocol a connection speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// The version that every connection begins with.
    #[default]
    Resp2,
    /// The version that `HELLO 3` selects. It adds types such as maps, sets and null.
    Resp3,
}

impl Protocol {
    /// The number of the version, as in `HELLO`.
    pub fn number(self) -> i64 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

#[cfg(feature = "scripts")]
impl Op {
    /// Runs a Lua script as `EVAL` does: [`Answer::Reply`], in RESP2.
    pub fn eval<W: AsRef<[u8]>>(script: &str, keys: &[W], arguments: &[W]) -> Self {
        Self::script(true, script, keys, arguments)
    }

    /// [`eval`](Self::eval) for a script that only reads, and so needs no entry of the log.
    pub fn eval_read_only<W: AsRef<[u8]>>(script: &str, keys: &[W], arguments: &[W]) -> Self {
        Self::script(false, script, keys, arguments)
    }

    fn script<W: AsRef<[u8]>>(writes: bool, script: &str, keys: &[W], arguments: &[W]) -> Self {
        let name = if writes { "eval" } else { "eval_ro" };
        let mut words = Vec::from([name, script, &keys.len().to_string()].map(Bytes::from));
        words.extend(keys.iter().chain(arguments).map(|argument| argument.as_ref().into()));
        Self::Command { db: 0, protocol: Protocol::Resp2, writes, words }
    }
}

impl<B> Op<B> {
    /// The name and the arguments of the Redis command, unless this is a typed operation.
    pub fn words(&self) -> Option<&[B]> {
        match self {
            Self::Command { words, .. } | Self::Restricted { words, .. } => Some(words),
            _ => None,
        }
    }

    /// Whether this is a typed operation that may add to the data.
    pub(crate) fn may_add_data(&self) -> bool {
        self.added_keys().next().is_some()
    }

    /// The keys to which this operation may add, if it is a typed one.
    pub(crate) fn added_keys(&self) -> impl Iterator<Item = &B> {
        let (key, pairs) = match self {
            Self::Put { key, .. }
            | Self::Set { key, .. }
            | Self::SetExpiring { key, .. }
            | Self::Append { key, .. }
            | Self::IncrBy { key, .. } => (Some(key), &[][..]),
            Self::MSet { pairs } | Self::MSetNx { pairs } => (None, &pairs[..]),
            _ => (None, &[][..]),
        };
        key.into_iter().chain(pairs.iter().map(|(key, _)| key))
    }

    /// The lengths of the keys and values that this operation may add, if it is a typed one.
    pub(crate) fn added_lens(&self) -> impl Iterator<Item = usize>
    where
        B: AsRef<[u8]>,
    {
        let (value, pairs) = match self {
            Self::Put { value, .. }
            | Self::Set { value, .. }
            | Self::SetExpiring { value, .. }
            | Self::Append { value, .. } => (Some(value), &[][..]),
            Self::MSet { pairs } | Self::MSetNx { pairs } => (None, &pairs[..]),
            _ => (None, &[][..]),
        };
        let values = value.into_iter().chain(pairs.iter().map(|(_, value)| value));
        self.added_keys().chain(values).map(|bytes| bytes.as_ref().len())
    }

    /// Whether this operation changes nothing, so that it need not go through the log.
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Get { .. }
                | Self::MGet { .. }
                | Self::StrLen { .. }
                | Self::Exists { .. }
                | Self::DbSize
                | Self::Scan { .. }
                | Self::ScanKind { .. }
                | Self::Keys { .. }
                | Self::TimeToLive { .. }
                | Self::IfUnchanged { .. }
                | Self::Command { writes: false, .. }
                | Self::Restricted { writes: false, .. }
                | Self::Sharded { writes: false, .. }
                | Self::Batch(_)
                | Self::Callers(_)
                | Self::Denied(_)
        )
    }

    /// Whether a [`Batch`] may postpone this operation because of its own cost. Any operation is postponed if an
    /// earlier one of the same client was.
    ///
    /// An `Op::Put` is never postponed for its cost, which is bounded by its own size. So the front end need not keep a
    /// copy of its value in order to send it again.
    #[doc(hidden)]
    pub fn can_be_postponed(&self) -> bool {
        !matches!(self, Self::Put { .. } | Self::UpdateLease { .. })
    }

    /// Whether the leader must add a timestamp to this operation's request, even if no key has a deadline.
    #[doc(hidden)]
    pub fn needs_time(&self) -> bool {
        matches!(
            self,
            Self::SetExpiring { .. }
                | Self::Expire { .. }
                | Self::TimeToLive { .. }
                | Self::Command { .. }
                | Self::Restricted { .. }
                | Self::Timestamp(_)
                | Self::Sharded { .. }
        )
    }

    /// An upper bound on how much of [`ANSWER_BYTES_MAX`] the result of a typed operation uses.
    #[doc(hidden)]
    pub fn answer_bytes_max(&self) -> usize {
        const VALUE: usize = ANSWER_ITEM_BYTES + VALUE_BYTES_MAX;
        ANSWER_ITEM_BYTES.saturating_add(match self {
            Self::Get { .. }
            | Self::GetDel { .. }
            | Self::Set { get: true, .. }
            | Self::SetExpiring { get: true, .. }
            | Self::Command { .. }
            | Self::Restricted { .. } => VALUE,
            Self::MGet { keys } => keys.len().saturating_mul(VALUE),
            Self::Keys { .. } | Self::Scan { .. } | Self::ScanKind { .. } => ANSWER_BYTES_MAX,
            _ => 0,
        })
    }
}

/// A condition on a key's value, under which an operation changes the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition<B = Bytes> {
    /// In any case.
    Always,
    /// If the key does not exist.
    Absent,
    /// If the key exists.
    Present,
    /// If the key exists and has this value.
    Equals(B),
    /// If the key does not exist, or has another value.
    Differs(B),
}

impl<B: AsRef<[u8]>> Condition<B> {
    /// Whether the condition holds for a key with this value.
    pub fn holds(&self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => value.is_none(),
            Self::Present => value.is_some(),
            Self::Equals(wanted) => value == Some(wanted.as_ref()),
            Self::Differs(unwanted) => value != Some(unwanted.as_ref()),
        }
    }
}
