//! How a row says that its command may wait for data, as `BLPOP` and `XREAD … BLOCK` do.
//!
//! The state machine never waits: the function of such a command tries once, and replies null if it
//! finds nothing. The client's node waits, and tries again when one of the keys changes.
//!
//! A call that may wait can also be sent as a read, even if its command writes. It is then a *probe*,
//! which tells whether a try would find anything. So a client that waits in vain writes no log.

use std::ops::Range;
use std::time::Duration;

use crate::bytes::Bytes;
use crate::commands::error::CommandError;
use crate::database::Database;
use crate::key::{KeyRef, Kind};
use crate::keyspace::Keyspace;
use crate::operation::{Answer, OpError};

/// The field [`Spec::waiting`](crate::commands::Spec::waiting).
#[derive(Debug)]
pub struct Waiting {
    /// Reads a call's arguments, which begin with the command's name. Returns `None` if the call
    /// does not wait, or if any argument is wrong: the command's function then reports the error.
    pub(crate) parse: fn(&[Bytes]) -> Option<Wait>,
    pub(crate) source: Source,
}

/// What a command waits for.
#[derive(Debug)]
pub(crate) enum Source {
    /// The elements of a list or a sorted set. `len` counts those of one key.
    Elements { kind: Kind, len: fn(&Database<'_>, &[u8]) -> Result<usize, OpError> },
    /// The entries of streams. `probe` gets all arguments. If the command only reads, its function
    /// runs first, and `probe` is called only if that finds nothing.
    Stream {
        probe: fn(&Database<'_>, &[Bytes]) -> Result<Probe, CommandError>,
        /// The id that an argument names, if it names one.
        parse_id: fn(&[u8]) -> Option<u128>,
        /// The last id of the stream at a key, if there is one.
        last_id: fn(&Database<'_>, &[u8]) -> Option<u128>,
    },
}

/// How one call waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    /// `None` is for ever.
    pub(crate) timeout: Option<Duration>,
    /// The positions of the keys that the call waits for.
    pub(crate) keys: Range<usize>,
    /// How many elements the call takes away at most; 0 if it only reads.
    pub(crate) takes: usize,
    /// The position of the consumer group's name.
    pub(crate) group: Option<usize>,
}

/// The result of a probe, or of a try that has no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// A try would find nothing.
    Empty,
    /// Like `Empty`, and the call must go on with these arguments, in which each `$` has become an id.
    Pinned(Vec<Bytes>),
    /// A try would find something.
    Ready,
    /// A try would change the state even if it found nothing, so it must not wait for its turn.
    Due,
    /// A try has found elements, but no room for their delivery. A clerk of release 0.2.0 takes its answer
    /// for `Pinned` arguments that do not fit, and so waits on.
    NoRoom,
    /// Like `Empty`, and a try would reset the long idle time of the call's consumer. Such a clerk waits on too.
    Idle,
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
        }
    }
}

impl Probe {
    /// The probe that has this answer, unless the answer is a reply or an error.
    pub(crate) fn of(answer: &Answer) -> Option<Self> {
        match answer {
            Answer::Nil => Some(Self::Empty),
            Answer::List(arguments) if arguments.is_empty() => Some(Self::NoRoom),
            Answer::List(arguments) if arguments.len() == 1 => Some(Self::Idle),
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
    /// Looks whether a try of the call would find anything.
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

/// A key that a call waits for. Calls with equal values compete for the same data.
#[derive(Clone, Debug)]
pub struct AwaitedKey {
    pub(crate) db: u8,
    pub(crate) key: Bytes,
    pub(crate) group: Option<Bytes>,
    pub(crate) source: &'static Source,
    pub(crate) after_id: Option<u128>,
}

impl AwaitedKey {
    /// The number by which [`Activity`](crate::Activity) names the key. Other keys may share it.
    pub fn position(&self) -> u64 {
        KeyRef::of(self.db, &self.key).position
    }

    /// How many elements the key has for the calls that wait. For a stream it is 1 if they should
    /// look again: the consumers of a group must also learn that their stream is gone.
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

    /// The id of a stream's entry after which this one call reads, if it has named one.
    #[doc(hidden)]
    pub fn after_id(&self) -> Option<u128> {
        self.after_id
    }

    /// The highest id that the stream may have, if the calls wait for one and it exists.
    #[doc(hidden)]
    pub fn last_id(&self, keyspace: &Keyspace) -> Option<u128> {
        let Source::Stream { last_id, .. } = self.source else { return None };
        last_id(&self.database_in(keyspace), &self.key)
    }

    /// Whether the calls are those of a consumer group.
    pub fn has_group(&self) -> bool {
        self.group.is_some()
    }

    /// Whether [`supply`](Self::supply) counts elements that are there.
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
