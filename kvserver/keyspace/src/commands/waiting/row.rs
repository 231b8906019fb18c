//! The metadata of blocking commands, such as `BLPOP` and `XREAD … BLOCK`.
//!
//! The state machine never blocks. The handler of such a command makes one attempt, and replies with null if it finds
//! no data. The client's node does the waiting, and tries again when one of the keys changes.
//!
//! A blocking call can also be sent as a read, even if its command is a write. It is then a *probe*, which only reports
//! whether executing the command would find data. A blocked client can therefore check for data without adding a log
//! entry.

use std::ops::Range;
use std::time::Duration;

use crate::bytes::Bytes;
use crate::commands::error::CommandError;
use crate::database::Database;
use crate::key::{KeyRef, Kind};
use crate::keyspace::Keyspace;
use crate::operation::{Answer, OpError};

/// Describes how a blocking command waits for data. It is stored in the command's entry in the command table, as
/// [`Spec::waiting`](crate::commands::Spec::waiting).
#[derive(Debug)]
pub struct Waiting {
    /// Parses a call's arguments, which begin with the command's name.
    ///
    /// Returns `None` if the call does not block, or if an argument is invalid, in which case the command's handler
    /// reports the error.
    pub(crate) parse: fn(&[Bytes]) -> Option<Wait>,
    pub(crate) source: Source,
}

/// What a command waits for.
#[derive(Debug)]
pub(crate) enum Source {
    /// The elements of a list or a sorted set. `len` counts those of one key.
    Elements { kind: Kind, len: fn(&Database<'_>, &[u8]) -> Result<usize, OpError> },
    /// The entries of streams.
    ///
    /// `probe` checks whether the call would find entries, and receives all the call's arguments. For a read-only
    /// command (`XREAD`), the command's handler runs first, and `probe` is called only if the handler finds nothing.
    Stream {
        probe: fn(&Database<'_>, &[Bytes]) -> Result<Probe, CommandError>,
        /// Parses an argument as an entry id. Returns `None` if it is not an explicit id.
        parse_id: fn(&[u8]) -> Option<u128>,
        /// The last id of the stream at a key, if there is one.
        last_id: fn(&Database<'_>, &[u8]) -> Option<u128>,
    },
}

/// The parsed blocking arguments of one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    /// `None` means that the call blocks indefinitely.
    pub(crate) timeout: Option<Duration>,
    /// The positions of the keys that the call waits for.
    pub(crate) keys: Range<usize>,
    /// The maximum number of elements that the call removes; 0 if it only reads.
    pub(crate) takes: usize,
    /// The position of the consumer group's name.
    pub(crate) group: Option<usize>,
    /// Whether the call also waits for a stream's pending entries to become idle (`XREADGROUP … CLAIM`).
    pub(crate) claims: bool,
}

/// The result of a probe (a read-only check for data). An execution of the command also has such a result if it
/// produced no reply for the client, so that the call keeps waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Executing the command would find no data.
    Empty,
    /// Like `Empty`, but the call must use these arguments from now on. In them, each stream id `$` has been replaced
    /// by the stream's current last id, so that the call misses no entry.
    Pinned(Vec<Bytes>),
    /// Executing the command would find data.
    Ready,
    /// Executing the command would change the state even without data, for example by creating a stream consumer, or
    /// would find data that older calls may not want. The call must therefore be executed at once, without queueing
    /// behind other blocked calls.
    Due,
    /// The command found elements but did not pop them, because the store has no capacity for another lease. A lease
    /// keeps popped elements for redelivery until they are acknowledged.
    NoRoom,
    /// Like `Empty`, but the call's stream consumer has been idle for a long time, and executing the command would
    /// reset its idle time.
    Idle,
    /// Like `Empty`, or like `Idle` if `is_consumer_idle` is set. After `millis`, the call may find data even if its
    /// keys have not been written, so it must probe again then.
    ///
    /// Only a call with `CLAIM` gets this result.
    Later { millis: u64, is_consumer_idle: bool },
}

impl From<Probe> for Answer {
    fn from(probe: Probe) -> Self {
        match probe {
            Probe::Empty => Self::Nil,
            Probe::Pinned(arguments) => Self::List(arguments.into_iter().map(Some).collect()),
            Probe::Ready => Self::Integer(1),
            Probe::Due => Self::Ok,
            Probe::NoRoom => Self::List(Vec::new()),
            Probe::Idle => Self::List(vec![Some(Bytes::default())]),
            Probe::Later { millis, is_consumer_idle } => Self::List(vec![
                Some(Bytes::from(millis.to_le_bytes().as_slice())),
                is_consumer_idle.then(Bytes::default),
            ]),
        }
    }
}

impl Probe {
    /// Decodes a probe result. Returns `None` if `answer` is an ordinary reply or an error.
    pub(crate) fn of(answer: &Answer) -> Option<Self> {
        match answer {
            Answer::Nil => Some(Self::Empty),
            Answer::List(arguments) if arguments.is_empty() => Some(Self::NoRoom),
            Answer::List(arguments) if arguments.len() == 1 => Some(Self::Idle),
            // `Pinned` has at least four arguments.
            Answer::List(fields) if fields.len() == 2 => Some(Self::Later {
                millis: u64::from_le_bytes(*fields[0].as_ref()?.first_chunk()?),
                is_consumer_idle: fields[1].is_some(),
            }),
            Answer::List(arguments) => {
                arguments.iter().cloned().collect::<Option<_>>().map(Self::Pinned)
            }
            Answer::Integer(_) => Some(Self::Ready),
            Answer::Ok => Some(Self::Due),
            _ => None,
        }
    }
}

impl Waiting {
    /// Checks whether executing the call would find data.
    pub(crate) fn probe(
        &self,
        data: &Database<'_>,
        arguments: &[Bytes],
        wait: Wait,
    ) -> Result<Probe, CommandError> {
        match self.source {
            Source::Stream { probe, .. } => probe(data, arguments),
            Source::Elements { len, .. } => {
                for key in &arguments[wait.keys] {
                    if len(data, key)? > 0 {
                        return Ok(Probe::Ready);
                    }
                }
                Ok(Probe::Empty)
            }
        }
    }
}

/// A key that a blocked call waits for. Two values are equal if they have the same database, key, data type and
/// consumer group. Calls that wait for equal values compete for the same data.
#[derive(Clone, Debug)]
pub struct AwaitedKey {
    pub(crate) db: u8,
    pub(crate) key: Bytes,
    pub(crate) group: Option<Bytes>,
    pub(crate) source: &'static Source,
    pub(crate) after_id: Option<u128>,
}

impl AwaitedKey {
    /// The key's *position*: a 64-bit number derived from its database and a hash of its name.
    /// [`Activity`](crate::Activity) identifies keys by this number. Different keys can have the same position.
    pub fn position(&self) -> u64 {
        KeyRef::of(self.db, &self.key).position
    }

    /// The number of elements at this key that blocked calls could take.
    ///
    /// For a stream, the result is only a hint: 1 if the calls should check for entries again, and otherwise 0. For
    /// calls that read through a consumer group, it is 1 even if the key is missing, because they must also notice that
    /// their stream has been deleted.
    pub fn supply(&self, keyspace: &Keyspace) -> usize {
        let data = self.database_in(keyspace);
        match self.source {
            Source::Elements { len, .. } => len(&data, &self.key).unwrap_or(0),
            Source::Stream { .. } => {
                let is_stream = data.value(&self.key).is_some_and(|it| it.kind == Kind::Stream);
                usize::from(is_stream || self.group.is_some())
            }
        }
    }

    /// The stream entry id after which this particular call reads, if the call gave one.
    pub fn after_id(&self) -> Option<u128> {
        self.after_id
    }

    /// The stream's last id, which is at least the id of its newest entry. Returns `None` if the calls do not wait for
    /// a stream, or if the stream does not exist.
    pub fn last_id(&self, keyspace: &Keyspace) -> Option<u128> {
        let Source::Stream { last_id, .. } = self.source else { return None };
        last_id(&self.database_in(keyspace), &self.key)
    }

    /// Whether the calls read as members of a consumer group.
    pub fn has_group(&self) -> bool {
        self.group.is_some()
    }

    /// Whether [`supply`](Self::supply) is an exact count of elements. For a stream it is only a hint.
    pub fn is_supply_exact(&self) -> bool {
        self.kind() != Kind::Stream
    }

    fn database_in<'a>(&self, keyspace: &'a Keyspace) -> Database<'a> {
        let mut data = Database::reading(keyspace, keyspace.clock);
        data.db = self.db;
        data
    }

    fn kind(&self) -> Kind {
        match self.source {
            Source::Elements { kind, .. } => *kind,
            Source::Stream { .. } => Kind::Stream,
        }
    }
}

impl PartialEq for AwaitedKey {
    fn eq(&self, other: &Self) -> bool {
        (self.db, &self.key, &self.group, self.kind())
            == (other.db, &other.key, &other.group, other.kind())
    }
}

impl Eq for AwaitedKey {}
