//! A collection that a command has opened. The command's changes are private until it saves them to the keyspace.

use crate::collection::chunks::{Changes, Chunks};
use crate::collection::header::Header;
use crate::database::Database;
use crate::key::{Key, Kind};
use crate::level::costs::Work;
use crate::operation::OpError;

/// The initial capacity for encoding a body, which is enough for most.
const BODY_BYTES_USUAL: usize = 1000;

/// The part of a collection's value that depends on its type: the roots of its trees.
pub(crate) trait Body<'a>: Default {
    const KIND: Kind;

    /// Takes the body from `input`, where [`write`](Self::write) has put it.
    fn take(input: &mut &'a [u8]) -> Self;

    /// Appends the body to `out`. A body must not be larger than a few leaves, because each change copies it.
    fn write(&self, out: &mut Vec<u8>);

    /// Whether the key is deleted when the collection is saved.
    fn deletes_key(&self) -> bool;
}

/// An open collection. Each type adds its own methods.
///
/// A command that saves a key must not have opened it more than once. If a method that changes the collection returns
/// an error, the command must fail without saving it.
pub(crate) struct Collection<'a, B> {
    pub(crate) chunks: Chunks<'a>,
    pub(crate) body: B,
    origin: Origin,
}

/// Whether a collection was in the keyspace.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// The collection is new, and replaces whatever its key holds.
    New,
    /// The collection exists, and keeps this deadline.
    Stored { deadline: Option<u64> },
}

/// A collection that is ready to be [saved](Database::save).
#[must_use = "the changes have no effect until they are saved"]
pub(crate) struct Closed {
    pub(super) key: Key,
    pub(super) kind: Kind,
    pub(super) origin: Origin,
    pub(super) header: Header,
    /// `None` if the key is to be deleted.
    pub(super) body: Option<Vec<u8>>,
    pub(super) changes: Changes,
    pub(super) cut_off: Vec<u64>,
    pub(super) abandoned: Option<u64>,
}

impl<'a, B: Body<'a>> Collection<'a, B> {
    /// The collection at `key`, if the key exists. Fails if it holds another type.
    pub(crate) fn open(data: &'a Database<'a>, key: &[u8]) -> Result<Option<Self>, OpError> {
        data.budget.charge(Work::FindChunk)?;
        let key = data.key(key);
        let Some(value) = data.find(&key) else { return Ok(None) };
        if value.kind != B::KIND {
            return Err(OpError::WrongType);
        }

        data.note_use(&key);
        let mut input = value.bytes;
        let chunks = Chunks::new(data, key, Header::take(&mut input));
        let origin = Origin::Stored { deadline: value.deadline };
        Ok(Some(Self { chunks, body: B::take(&mut input), origin }))
    }

    /// An empty collection, which replaces the value and the expiry of `key` when it is saved.
    pub(crate) fn new(data: &'a Database<'a>, key: &[u8]) -> Result<Self, OpError> {
        data.budget.check_lengths(key, 0)?;
        let chunks = Chunks::new(data, data.key(key), Header::default());
        Ok(Self { chunks, body: B::default(), origin: Origin::New })
    }

    /// The collection at `key`, or an empty one for a missing key.
    pub(crate) fn open_or_new(data: &'a Database<'a>, key: &[u8]) -> Result<Self, OpError> {
        Self::open(data, key)?.map_or_else(|| Self::new(data, key), Ok)
    }

    /// Ends the borrow of the database, so that the collection can be saved.
    pub(crate) fn close(self) -> Closed {
        let body = (!self.body.deletes_key()).then(|| {
            let mut body = Vec::with_capacity(BODY_BYTES_USUAL);
            self.body.write(&mut body);
            body
        });
        let Chunks { key, header, changes, cut_off, abandoned, .. } = self.chunks;
        Closed {
            key,
            kind: B::KIND,
            origin: self.origin,
            header,
            body,
            changes,
            cut_off,
            abandoned,
        }
    }
}
