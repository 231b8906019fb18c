//! The garbage list: the deleted collections whose chunks have not all been freed yet.
//!
//! Deleting a key must take no longer for a million elements than for one. So it only adds a record to
//! the space [`GARBAGE`], and later entries of the log free the chunks, a few each.
//!
//! ```text
//! position: 6 bits space, 14 bits slot, the low 44 bits of the collection's number
//! key:      u8 database, u16 slot, u64 the collection's number
//! value:    u64 the position from which on it may still have chunks
//! ```

use crate::collection::header::CollectionId;
use crate::encoding::Input;
use crate::key::{GARBAGE, Key, KeyRef, Record, SLOT_SHIFT, Value, slot_begin};
use crate::tree::lsm::LsmTree;

/// Finding the chunks of a collection takes about as long as freeing this many.
pub(super) const SEARCH_CHUNKS: usize = 4;

/// One collection on the list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Garbage {
    pub(super) id: CollectionId,
    next_position: u64,
}

/// The next chunks of a collection to be freed.
pub(crate) struct Slice {
    pub(crate) chunks: Vec<Key>,
    /// The work of finding and freeing them, in chunks.
    pub(crate) work: usize,
    /// The collection's record after that; `None` if it has no more chunks.
    pub(crate) rest: Option<Garbage>,
}

impl Garbage {
    pub(crate) fn new(id: CollectionId) -> Self {
        Self { id, next_position: *id.positions().start() }
    }

    /// The collection that a record of the list stands for.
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

        let next_position = Input(record.value.unwrap_or_default().bytes).u64("position")?;
        Ok(Self { id, next_position })
    }

    pub(crate) fn key(self) -> Key {
        let CollectionId { db, slot, number } = self.id;
        let position = slot_begin(GARBAGE, slot) | (number % (1 << SLOT_SHIFT));
        Key::at(position, [&[db], &slot.to_le_bytes()[..], &number.to_le_bytes()].concat().into())
    }

    pub(crate) fn value(self) -> Value {
        Value { bytes: (&self.next_position.to_le_bytes()).into(), ..Value::default() }
    }

    /// Looks at about `limit` records. The records of one position always belong to one slice.
    pub(crate) fn next_slice(self, tree: &LsmTree, limit: usize) -> Slice {
        let mut slice = Slice { chunks: Vec::new(), work: SEARCH_CHUNKS, rest: None };
        let mut last_position = self.next_position;
        for Record { key, .. } in tree.iter_range(self.next_position..=*self.id.positions().end()) {
            if slice.work >= limit && key.position > last_position {
                slice.rest = Some(Self { next_position: key.position, ..self });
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
