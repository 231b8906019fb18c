//! The garbage list, which records the chunks (stored tree nodes) that have yet to be freed. They belong to deleted
//! collections, or were trimmed from live collections.
//!
//! Deleting a key must take no longer for a million elements than for one. So it only adds a record to the space
//! [`GARBAGE`], and later log entries free the chunks, a few at a time.
//!
//! ```text
//! position: 6 bits space, 14 bits slot, the low 44 bits of the collection's number
//! key:      u8 database, u16 slot, u64 the collection's number
//! value:    u64 the position from which on it may still have chunks
//! ```
//!
//! Chunks that were trimmed from a live collection get the second kind of record, shown below. Its position is computed
//! in the same way. Freeing these chunks later is safe, because a collection never reuses a chunk number.
//!
//! ```text
//! key:      as above, u64 the number of the first chunk, big-endian
//! value:    for each chunk: var, by how much its number exceeds the one before
//! ```

use crate::collection::header::CollectionId;
use crate::encoding::{Input, put_varint, take_varint};
use crate::key::{GARBAGE, Key, KeyRef, Record, SLOT_SHIFT, Value, slot_begin};
use crate::tree::lsm::LsmTree;

/// The cost of finding a deleted collection's chunks. Garbage collection measures its work in freed chunks, and one
/// search takes as long as freeing this many.
pub(super) const SEARCH_CHUNKS: usize = 4;

/// The most chunks that one record names. They are freed together.
const LISTED_CHUNKS_MAX: usize = 512;

/// One record of the list.
#[derive(Clone, Debug)]
pub(crate) struct Garbage {
    pub(super) id: CollectionId,
    extent: Extent,
}

/// Which chunks of a collection are garbage.
#[derive(Clone, Debug)]
enum Extent {
    /// All chunks at this position or after it.
    From(u64),
    /// The chunks with these numbers, in ascending order. There is at least one.
    Listed(Vec<u64>),
}

/// The chunks that were cut off from the collection `id` and have not been freed, in ascending order.
pub(super) fn cut_off_chunks(tree: &LsmTree, id: CollectionId) -> Vec<u64> {
    let position = Garbage::new(id).key().position();
    let mut all = Vec::new();
    for garbage in tree.iter_range(position..=position).map(Garbage::of) {
        all.extend(garbage.listed().filter(|_| garbage.id == id).unwrap_or_default());
    }
    all.sort_unstable();
    all
}

/// The next batch of a collection's chunks to be freed.
pub(crate) struct Slice {
    pub(crate) chunks: Vec<Key>,
    /// The work of finding and freeing them, in chunks.
    pub(crate) work: usize,
    /// The collection's garbage record after this batch; `None` if no chunks remain.
    pub(crate) rest: Option<Garbage>,
}

impl Garbage {
    pub(crate) fn new(id: CollectionId) -> Self {
        Self { id, extent: Extent::From(*id.positions().start()) }
    }

    /// The records for the `chunks` that were cut off from the collection `id`.
    pub(super) fn cut_from(id: CollectionId, mut chunks: Vec<u64>) -> impl Iterator<Item = Self> {
        chunks.sort_unstable();
        std::iter::from_fn(move || {
            let last = chunks.split_off(chunks.len().saturating_sub(LISTED_CHUNKS_MAX));
            (!last.is_empty()).then_some(Self { id, extent: Extent::Listed(last) })
        })
    }

    /// The chunks that were cut off; `None` if the whole collection was deleted.
    pub(super) fn listed(&self) -> Option<&[u64]> {
        if let Extent::Listed(chunks) = &self.extent { Some(chunks) } else { None }
    }

    /// Decodes a record of the garbage list.
    pub(crate) fn of(record: Record<'_>) -> Self {
        Self::decode(record).expect("records are as they were written")
    }

    /// The database of the collection whose record has `key`.
    pub(crate) fn database_of(key: KeyRef<'_>) -> u8 {
        key.bytes[0]
    }

    fn decode(record: Record<'_>) -> Result<Self, String> {
        let mut key = Input(record.key.bytes);
        let [db] = key.array("database")?;
        let slot = u16::from_le_bytes(key.array("slot")?);
        let id = CollectionId { db, slot, number: key.u64("number")? };

        let mut value = record.value.unwrap_or_default().bytes;
        if key.0.is_empty() {
            return Ok(Self { id, extent: Extent::From(Input(value).u64("position")?) });
        }

        let mut chunks = Vec::new();
        while !value.is_empty() {
            chunks.push(chunks.last().unwrap_or(&0) + take_varint(&mut value));
        }
        Ok(Self { id, extent: Extent::Listed(chunks) })
    }

    pub(crate) fn key(&self) -> Key {
        let CollectionId { db, slot, number } = self.id;
        let position = slot_begin(GARBAGE, slot) | (number % (1 << SLOT_SHIFT));
        let mut bytes = [&[db], &slot.to_le_bytes()[..], &number.to_le_bytes()].concat();
        bytes.extend(self.listed().into_iter().flat_map(|chunks| chunks[0].to_be_bytes()));
        Key::at(position, bytes.into())
    }

    pub(crate) fn value(&self) -> Value {
        let mut bytes = Vec::new();
        match &self.extent {
            Extent::From(position) => bytes.extend(position.to_le_bytes()),
            Extent::Listed(chunks) => {
                for (before, chunk) in [0].iter().chain(chunks).zip(chunks) {
                    put_varint(&mut bytes, chunk - before);
                }
            }
        }
        Value { bytes: bytes.into(), ..Value::default() }
    }

    /// Returns the next batch of chunks to free, after scanning about `limit` records. A batch never ends between two
    /// records with the same position, because the next batch resumes from a position.
    pub(crate) fn next_slice(&self, tree: &LsmTree, limit: usize) -> Slice {
        let mut last_position = match &self.extent {
            Extent::From(position) => *position,
            Extent::Listed(chunks) => {
                let keys = chunks.iter().map(|chunk| self.id.key_of(*chunk)).collect();
                return Slice { chunks: keys, work: chunks.len(), rest: None };
            }
        };

        let mut slice = Slice { chunks: Vec::new(), work: SEARCH_CHUNKS, rest: None };
        for Record { key, .. } in tree.iter_range(last_position..=*self.id.positions().end()) {
            if slice.work >= limit && key.position > last_position {
                slice.rest = Some(Self { id: self.id, extent: Extent::From(key.position) });
                break;
            }
            last_position = key.position;

            slice.work += 1;
            if self.id.chunk_of(key).is_some() {
                slice.chunks.push(key.to_key());
            }
        }
        slice
    }
}
