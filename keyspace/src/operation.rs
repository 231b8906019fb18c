//! What a client can ask of the store, and what it gets back.
//!
//! Both enums are flat, so that decoding them can neither recurse nor surprise. The commands of the
//! Redis protocol map onto these operations many to one: `SETNX`, `GETSET` and `SET … IFEQ` are all
//! an [`Op::Set`], and the front end words the reply. Commands without an operation of their own travel as their
//! words, in an [`Op::Command`].

use std::sync::Arc;
use std::time::Duration;

use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::clock::Stamp;

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;

/// The longest pattern, in bytes. At worst each byte of it is compared with each byte of each key, while no other
/// command is executed.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 4 << 20;

/// The most bytes the answers to one request may have together. An operation whose answer would
/// exceed it has no effect and answers [`OpError::AnswerTooLarge`].
pub const ANSWER_BYTES_MAX: usize = 48 << 20;

/// What an answer, and each item in one, counts for besides its bytes: even an empty one takes
/// memory.
pub const ANSWER_ITEM_BYTES: usize = 16;

/// One operation on the store. `B` are its keys and values: its own, or borrowed from where it was
/// decoded. An operation that names no database is on database 0.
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
    /// Some of the keys, and where to go on: [`Answer::Page`].
    ///
    /// A key that exists from the first page to the last is in exactly one of them. The cursor
    /// means the same at every peer and outlives restarts.
    Scan {
        /// Where to begin: 0, or the last page's cursor.
        cursor: u64,
        /// About how many keys to look at; at least one is.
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
    /// With `get`, the answer is the value before, set or not; without, [`Answer::Ok`] if it was
    /// set and [`Answer::Nil`] if not.
    Set {
        /// The key.
        key: B,
        /// The new value.
        value: B,
        /// When to set it.
        condition: Condition<B>,
        /// Whether to answer with the value before.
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
    /// [`Op::Set`], for a key that expires. The other operations that set a value make it last; `Append` and `IncrBy` keep
    /// its expiry.
    SetExpiring {
        /// The key.
        key: B,
        /// The new value.
        value: B,
        /// When to set it.
        condition: Condition<B>,
        /// Whether to answer with the value before.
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
    /// In how many milliseconds the key expires: [`Answer::Integer`]; -1 if never, -2 without such a key.
    TimeToLive {
        /// The key.
        key: B,
    },
    /// The index of this request in the log: [`Answer::Integer`]. Later requests have higher ones, so it can fence a lock.
    Index,
    /// Begins to watch a key, which need not exist: [`Answer::Integer`], the token for [`Op::IfUnchanged`].
    Watch {
        /// The database.
        db: u8,
        /// The key.
        key: B,
    },
    /// [`Answer::Ok`] if no watched key was written or has expired since. Else [`Answer::Nil`], which is also the answer to
    /// the operations that depend on it. A watch may be forgotten after 65,536 later ones; that counts as a change.
    IfUnchanged {
        /// The keys.
        watched: Vec<Watched<B>>,
        /// So many operations behind this one are executed only if it answers `Ok`.
        ops: u32,
    },
    /// Any Redis command on data: [`Answer::Reply`].
    Command {
        /// The database.
        db: u8,
        /// The version of the reply.
        protocol: Protocol,
        /// Whether it goes through the log. If not, a command that may write is refused.
        writes: bool,
        /// Its name and its arguments.
        words: Vec<B>,
    },
    /// The leader's time: see [`Request::stamp`](crate::Request::stamp). From a client it has no effect.
    Stamp(Box<Stamp>),
    /// A call to one of several groups, as the only operation of its request.
    #[doc(hidden)]
    Sharded { writes: bool, call: B },
}

/// When a key expires. A time that has come deletes the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expiry {
    /// It stays until it is deleted.
    Never,
    /// As before; never, if the key is new.
    Keep,
    /// So many milliseconds after the operation, and no sooner, whatever leaders and wall clocks do.
    AfterMillis(u64),
    /// At this time of the cluster, in milliseconds since the Unix epoch.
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
    /// What every connection begins with.
    #[default]
    Resp2,
    /// With maps, sets and a null of its own; asked for by `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// The number clients know it by.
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
        let head = [if writes { "eval" } else { "eval_ro" }, script, &keys.len().to_string()]
            .map(Bytes::from);
        let words =
            head.into_iter().chain(keys.iter().chain(arguments).map(|word| word.as_ref().into()));
        Self::Command { db: 0, protocol: Protocol::Resp2, writes, words: words.collect() }
    }
}

impl<B> Op<B> {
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
                | Self::Keys { .. }
                | Self::TimeToLive { .. }
                | Self::IfUnchanged { .. }
                | Self::Command { writes: false, .. }
                | Self::Sharded { writes: false, .. }
        )
    }

    /// Whether the leader must give its time with this operation, even if no key has a deadline.
    pub fn needs_time(&self) -> bool {
        matches!(
            self,
            Self::SetExpiring { .. }
                | Self::Expire { .. }
                | Self::TimeToLive { .. }
                | Self::Command { .. }
                | Self::Stamp(_)
                | Self::Sharded { .. }
        )
    }

    /// The most that the answer may take of [`ANSWER_BYTES_MAX`], as far as the operation alone
    /// tells.
    pub fn answer_bytes_max(&self) -> usize {
        const VALUE: usize = ANSWER_ITEM_BYTES + VALUE_BYTES_MAX;
        ANSWER_ITEM_BYTES.saturating_add(match self {
            Self::Get { .. }
            | Self::GetDel { .. }
            | Self::Set { get: true, .. }
            | Self::SetExpiring { get: true, .. }
            | Self::Command { .. } => VALUE,
            Self::MGet { keys } => keys.len().saturating_mul(VALUE),
            Self::Keys { .. } | Self::Scan { .. } => ANSWER_BYTES_MAX,
            _ => 0,
        })
    }
}

/// When a [`Op::Set`] or [`Op::DelIf`] is to happen.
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

/// What one operation comes back with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// No such key, or a condition that did not hold.
    Nil,
    /// Done.
    Ok,
    /// A number.
    Integer(i64),
    /// A value.
    Bytes(Bytes),
    /// Several values, or keys; `None` where there is no such key.
    List(Vec<Option<Bytes>>),
    /// A part of the keys.
    Page {
        /// Where the next page begins; 0 after the last.
        cursor: u64,
        /// The keys of this page.
        keys: Vec<Bytes>,
    },
    /// The operation had no effect, for this reason. Others of the same request are not concerned.
    Error(OpError),
    /// The reply to a command, in the Redis protocol.
    Reply(Bytes),
}

impl Answer {
    /// The answer for a value that may not be there.
    pub fn from_value(value: Option<Vec<u8>>) -> Self {
        value.map_or(Self::Nil, |value| Self::Bytes(value.into()))
    }

    /// About how much memory this answer takes, in bytes. What is remembered depends on it, at every node alike; so it
    /// must not depend on the program that was built.
    pub fn cost_bytes(&self) -> usize {
        const EACH: usize = 32;
        EACH + match self {
            Self::Nil | Self::Ok | Self::Integer(_) | Self::Error(_) => 0,
            Self::Bytes(bytes) | Self::Reply(bytes) => bytes.len(),
            Self::List(items) => {
                items.iter().map(|i| EACH + i.as_ref().map_or(0, |b| b.len())).sum()
            }
            Self::Page { keys, .. } => keys.iter().map(|k| EACH + k.len()).sum(),
        }
    }
}

/// Why an operation had no effect. Its text is that of the Redis protocol, without the first word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum OpError {
    /// The value is not a decimal number of 64 bits.
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    /// The sum does not fit in 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The key would be longer than [`KEY_BYTES_MAX`].
    #[error("key exceeds maximum allowed size ({KEY_BYTES_MAX} bytes)")]
    KeyTooLong,
    /// The value would be longer than [`VALUE_BYTES_MAX`].
    #[error("string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLong,
    /// The answers would be larger than [`ANSWER_BYTES_MAX`], or the request goes through too many keys or bytes.
    #[error(
        "the reply would exceed {ANSWER_BYTES_MAX} bytes, or too many keys are gone through; ask for less at a time"
    )]
    AnswerTooLarge,
    /// The pattern is longer than [`PATTERN_BYTES_MAX`].
    #[error("pattern exceeds maximum allowed size ({PATTERN_BYTES_MAX} bytes)")]
    PatternTooLong,
    /// The database is not one of the [`DATABASES`](crate::DATABASES).
    #[error("DB index is out of range")]
    NoSuchDatabase,
    /// There are several groups, and one atomic step has keys of several slots.
    #[error("Keys in request don't hash to the same slot; give them the same {{tag}}")]
    CrossSlot,
    /// There are several groups, and so no other database than 0.
    #[error("a cluster of several groups has database 0 only")]
    NeedsOneGroup,
    /// The group that was asked does not serve this. Nodes ask another; clients do not see it.
    #[error("the request has not reached the group that owns its keys")]
    NotRouted,
}

impl From<OpError> for String {
    /// The whole text of the error in the Redis protocol.
    fn from(error: OpError) -> Self {
        format!("{} {error}", if error == OpError::CrossSlot { "CROSSSLOT" } else { "ERR" })
    }
}

/// The answers to one request, one for each of its operations. Cloning shares them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers(pub Arc<[Answer]>);

impl Wire for Answers {
    const MAX_BYTES: usize = 64 << 20;
}

impl From<Vec<Answer>> for Answers {
    fn from(answers: Vec<Answer>) -> Self {
        Self(answers.into())
    }
}

impl std::ops::Deref for Answers {
    type Target = [Answer];
    fn deref(&self) -> &[Answer] {
        &self.0
    }
}
