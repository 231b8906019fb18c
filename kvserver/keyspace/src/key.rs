//! Keys, values and records, and their sort order: first by a 64-bit number, the *position* of the key, and then by the
//! bytes of the key.
//!
//! ```text
//! position of a key:       6 bits database       14 bits slot       44 bits of the key's hash
//! position of a deadline:  6 bits 32 + database  41 bits deadline   17 bits of the key's hash
//! position of a chunk:     6 bits 48 + database  14 bits slot       44 bits that name the chunk
//! ```
//!
//! The records whose positions share the first six bits form a *space*, which is comparable to a column family. With
//! this order, a database is one contiguous range in the memtable and in every snapshot file, and so is each of its
//! hash slots. The expiry times (*deadlines*) of a database are another range, earliest first. A *chunk* is a tree node
//! of a large collection (see `collection`).
//!
//! A position also serves as the cursor of `SCAN`, which the Redis protocol limits to a single number. Such a cursor is
//! valid on every replica and after a restart, and stays valid when keys are added or removed.

use std::ops::{Range, RangeInclusive};

use crc::{CRC_16_XMODEM, Crc, Table};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::bytes::{Bytes, LogEntry};
use crate::clock::{ABSOLUTE_MILLIS_END, absolute_deadline, unix_time_in};
use crate::encoding::take_varint;

/// The number of databases that clients can select.
pub const DATABASES: u8 = 16;

/// The number of hash slots.
pub const SLOTS: u16 = 1 << 14;

/// The space that holds the script cache. Spaces from here to [`DEADLINES`] are for the store's own use.
pub const SCRIPTS: u8 = DATABASES;

/// The space that lists the deleted collections whose chunks have not all been freed.
pub const GARBAGE: u8 = SCRIPTS + 1;

/// The space with the leases on popped elements that may not have reached their clients yet.
pub const LEASES: u8 = GARBAGE + 1;

/// The space that lists the collections which expired while their slot was being migrated.
pub const OVERDUE: u8 = LEASES + 1;

/// The space with the pieces of a request that is too large for one log entry.
pub(crate) const PIECES: u8 = OVERDUE + 1;

/// A space with at most one record, which holds the disk limit: the largest size of the replicated state for which the
/// members' disks have enough space.
pub(crate) const DISK_LIMIT: u8 = PIECES + 1;

/// A space with at most one number: the time before which no lease on popped elements expires.
pub(crate) const LEASE_GRACE: u8 = DISK_LIMIT + 1;

/// A space with one number while the store is full: the size of the state when it became full.
pub(crate) const FULL_SINCE: u8 = LEASE_GRACE + 1;

/// A space with one number while expiry is paused: the time at which the pause began.
pub(crate) const EXPIRY_PAUSE: u8 = FULL_SINCE + 1;

/// The space that lists the hashes with expiring fields, of all databases, ordered by their earliest field deadline.
pub(crate) const FIELD_DEADLINES: u8 = EXPIRY_PAUSE + 1;

/// A space with one record while the expiry indexes `FIELD_DEADLINES` and `ABSOLUTE_DEADLINES` are being cleaned up
/// after a flush. The record holds the position at which the search for entries of flushed keys continues.
pub(crate) const FLUSHED_LISTINGS: u8 = FIELD_DEADLINES + 1;

/// The space that lists keys of all databases, ordered by the earliest absolute deadline of the key or of its fields.
pub(crate) const ABSOLUTE_DEADLINES: u8 = FLUSHED_LISTINGS + 1;

/// A space with one record while the store is full. The record holds the size of the clients' data (keys, values and
/// functions) at the time when the store became full.
pub(crate) const DATA_WHEN_FULL: u8 = ABSOLUTE_DEADLINES + 1;

/// The space with the deadlines of database 0. Those of database `db` are in space `DEADLINES + db`.
pub const DEADLINES: u8 = 32;

/// The space with the chunks of the collections of database 0. Those of `db` are in `CHUNKS + db`.
pub const CHUNKS: u8 = DEADLINES + DATABASES;

pub(crate) const SPACE_BITS: u32 = 6;
pub(crate) const SPACES: usize = 1 << SPACE_BITS;

/// The bit offsets of the fields in a position.
const SPACE_SHIFT: u32 = u64::BITS - SPACE_BITS;
pub(crate) const SLOT_SHIFT: u32 = 44;
const DEADLINE_SHIFT: u32 = 17;

/// The latest deadline that a position can hold: 69 years after the clock began. All later deadlines
/// are sorted as if they were this one.
const DEADLINE_MAX: u64 = (1 << (SPACE_SHIFT - DEADLINE_SHIFT)) - 1;

/// A position holds an absolute deadline in units of this many milliseconds, rounded up.
const ABSOLUTE_UNIT_MILLIS: u64 = ABSOLUTE_MILLIS_END / (DEADLINE_MAX + 1);

/// A key with its position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    position: u64,
    bytes: Bytes,
}

impl Key {
    /// The key `bytes` of database `db`. A long key that is a slice of the log entry `entry` is not copied.
    pub fn new(db: u8, bytes: &[u8], entry: LogEntry<'_>) -> Self {
        Self { position: KeyRef::of(db, bytes).position, bytes: Bytes::in_entry(bytes, entry) }
    }

    /// The key of a record whose position is not derived from a hash of its bytes.
    pub(crate) fn at(position: u64, bytes: Bytes) -> Self {
        Self { position, bytes }
    }

    /// The lowest key with this position, which serves as the start of a range scan.
    pub(crate) fn lowest_at(position: u64) -> Self {
        Self { position, bytes: Bytes::default() }
    }

    /// The key of this key's record in the expiry index, which is ordered by `deadline`.
    pub(crate) fn deadline_record(&self, deadline: u64) -> Self {
        let position = space_begin(DEADLINES + self.space())
            | (deadline.min(DEADLINE_MAX) << DEADLINE_SHIFT)
            | (self.position % (1 << DEADLINE_SHIFT));
        Self { position, bytes: self.bytes.clone() }
    }

    /// The key of this key's record in one of the two additional expiry indexes, `ABSOLUTE_DEADLINES` and
    /// `FIELD_DEADLINES`. That record (*listing*) makes the expiry sweep visit this key at `deadline`, which is either
    /// an absolute deadline or the deadline of a hash field.
    ///
    /// All databases share these indexes, so the lowest bits of the position hold the database number.
    pub(crate) fn listing_record(&self, deadline: u64) -> Self {
        let (space, time) = match unix_time_in(deadline) {
            Some(millis) => (ABSOLUTE_DEADLINES, millis.div_ceil(ABSOLUTE_UNIT_MILLIS)),
            None => (FIELD_DEADLINES, deadline),
        };
        let record = self.deadline_record(time).in_space(space);
        let without_db = record.position - record.position % u64::from(DATABASES);
        Self { position: without_db + u64::from(self.space()), ..record }
    }

    /// The key for which this is a [`listing_record`](Self::listing_record).
    pub(crate) fn listed_key(&self) -> Self {
        Self::new(self.position as u8 % DATABASES, &self.bytes, None)
    }

    /// The same key in another space. The other bits of the position are unchanged.
    pub(crate) fn in_space(&self, space: u8) -> Self {
        let position = self.position - space_begin(self.space()) + space_begin(space);
        Self { position, bytes: self.bytes.clone() }
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    /// The key without its position.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// See [`Bytes::heap_bytes`].
    pub(crate) fn heap_bytes(&self) -> u64 {
        self.bytes.heap_bytes()
    }

    /// The space that the record lies in.
    pub fn space(&self) -> u8 {
        space_of(self.position)
    }

    /// Whether this is a client's key rather than that of an internal record.
    pub fn is_of_client(&self) -> bool {
        self.space() < DATABASES
    }

    /// The slot of a key, or of a record that belongs to one.
    pub fn slot(&self) -> u16 {
        self.borrowed().slot()
    }

    /// The same key, copied if it points into a log entry.
    pub(crate) fn detached(self) -> Self {
        Self { bytes: self.bytes.detached(), ..self }
    }

    pub(crate) fn borrowed(&self) -> KeyRef<'_> {
        KeyRef { position: self.position, bytes: &self.bytes }
    }
}

/// A [`Key`] that borrows its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRef<'a> {
    pub(crate) position: u64,
    pub(crate) bytes: &'a [u8],
}

impl<'a> KeyRef<'a> {
    /// The key `bytes` of database `db`.
    pub fn of(db: u8, bytes: &'a [u8]) -> Self {
        let hash_bits = hash(bytes) >> (u64::BITS - SLOT_SHIFT);
        Self { position: slot_begin(db, key_slot(bytes)) | hash_bits, bytes }
    }

    /// The space that the record lies in.
    pub fn space(self) -> u8 {
        space_of(self.position)
    }

    pub(crate) fn slot(self) -> u16 {
        slot_of(self.position)
    }

    /// The bytes of a client's key; `None` for one of the store's own records.
    pub fn of_client(self) -> Option<&'a [u8]> {
        (self.space() < DATABASES).then_some(self.bytes)
    }

    /// A copy that owns its bytes.
    pub fn to_key(self) -> Key {
        Key { position: self.position, bytes: self.bytes.into() }
    }
}

/// The type of a value. Snapshots store these numbers, and the pages of a slot migration depend on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Kind {
    /// A string of bytes. The store's own records are strings, too.
    #[default]
    String = 1,
    /// A list.
    List = 2,
    /// A hash: fields and their values.
    Hash = 3,
    /// A set.
    Set = 4,
    /// A sorted set.
    SortedSet = 5,
    /// A stream.
    Stream = 6,
}

impl Kind {
    /// Every type.
    pub const ALL: &[Self] =
        &[Self::String, Self::List, Self::Hash, Self::Set, Self::SortedSet, Self::Stream];

    /// The type with this number.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number.checked_sub(1)?)).copied()
    }

    /// The name that `TYPE` replies with.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }
}

/// What a key holds. `B` is the type of the bytes, which are owned or borrowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Value<B = Bytes> {
    /// The type.
    pub kind: Kind,
    /// The string, or the header and the roots of a collection.
    pub bytes: B,
    /// The key is gone once the keyspace's clock is beyond this time, in milliseconds.
    pub deadline: Option<u64>,
    /// The index of the log entry that last changed the key. It is 0 if that entry came before the first entry with a
    /// timestamp (see `Keyspace::index_to_note`).
    pub changed: u64,
}

impl Value {
    /// A value that no log entry has written yet.
    pub(crate) fn new(kind: Kind, bytes: impl Into<Bytes>, deadline: Option<u64>) -> Self {
        Self { kind, bytes: bytes.into(), deadline, changed: 0 }
    }

    pub(crate) fn borrowed(&self) -> Value<&[u8]> {
        let Self { kind, deadline, changed, .. } = *self;
        Value { kind, bytes: &self.bytes, deadline, changed }
    }
}

impl Value<&[u8]> {
    pub(crate) fn to_owned_value(self) -> Value {
        let Self { kind, bytes, deadline, changed } = self;
        Value { kind, bytes: bytes.into(), deadline, changed }
    }

    /// The id of the collection, which is at the beginning of its value; `None` unless this is a collection with
    /// chunks.
    pub(crate) fn collection_number(self) -> Option<u64> {
        // The value can be empty: a write that changes a value in place first takes its bytes out of the memtable.
        let mut bytes = self.bytes;
        let is_collection = self.kind != Kind::String && !bytes.is_empty();
        is_collection.then(|| take_varint(&mut bytes)).filter(|number| *number != 0)
    }
}

/// The last write to a key in one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The key.
    pub key: KeyRef<'a>,
    /// `None` in a *tombstone*: a record which says that the key was deleted.
    pub value: Option<Value<&'a [u8]>>,
}

/// The space that a position lies in.
pub(crate) fn space_of(position: u64) -> u8 {
    (position >> SPACE_SHIFT) as u8
}

/// Whether the bit set `spaces` contains `space`.
pub(crate) fn has_space(spaces: u64, space: u8) -> bool {
    spaces & (1 << space) != 0
}

/// The lowest position of a space.
pub(crate) fn space_begin(space: u8) -> u64 {
    u64::from(space) << SPACE_SHIFT
}

/// The highest position of a space.
pub(crate) fn space_last(space: u8) -> u64 {
    space_begin(space) | (u64::MAX >> SPACE_BITS)
}

/// The lowest position of a slot.
pub(crate) fn slot_begin(db: u8, slot: u16) -> u64 {
    space_begin(db) | (u64::from(slot) << SLOT_SHIFT)
}

/// The slot of the key at `position`.
pub fn slot_of(position: u64) -> u16 {
    (position >> SLOT_SHIFT) as u16 % SLOTS
}

/// The positions of `slots` in a space; `None` if there are no such slots.
pub(crate) fn slot_positions(space: u8, slots: &Range<u16>) -> Option<RangeInclusive<u64>> {
    let last = slots.end.min(SLOTS).checked_sub(1).filter(|last| *last >= slots.start)?;
    Some(slot_begin(space, slots.start)..=slot_begin(space, last) | ((1 << SLOT_SHIFT) - 1))
}

/// Extracts the deadline from the position of a record in any of the expiry indexes.
pub(crate) fn deadline_of(position: u64) -> u64 {
    let time = (position >> DEADLINE_SHIFT) & DEADLINE_MAX;
    let is_absolute = space_of(position) == ABSOLUTE_DEADLINES;
    absolute_deadline(time * ABSOLUTE_UNIT_MILLIS).filter(|_| is_absolute).unwrap_or(time)
}

/// The hash slot of a key, as in Redis Cluster. If the key has a hash tag (`{tag}`), only the tag is hashed.
pub fn key_slot(key: &[u8]) -> u16 {
    const BLOCK_BYTES: usize = 16;
    static CRC: Crc<u16, Table<BLOCK_BYTES>> = Crc::<u16, Table<BLOCK_BYTES>>::new(&CRC_16_XMODEM);

    // A whole block is processed in parallel, but a remainder one byte after another, which is several times slower.
    // Leading zeros do not change this checksum, so the first bytes are padded to a whole block.
    let hashed = hash_tag(key).unwrap_or(key);
    let (head, blocks) = hashed.split_at(hashed.len() % BLOCK_BYTES);
    let mut first_block = [0; BLOCK_BYTES];
    first_block[BLOCK_BYTES - head.len()..].copy_from_slice(head);

    let mut digest = CRC.digest();
    digest.update(&first_block);
    digest.update(blocks);
    digest.finalize() % SLOTS
}

/// The bytes between the first `{` and the next `}`, unless there are none.
pub(crate) fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let behind_open = &key[open + 1..];
    let len = behind_open.iter().position(|byte| *byte == b'}')?;
    (len > 0).then(|| &behind_open[..len])
}

/// SipHash-1-3 with the key 0. It is part of the snapshot format and of every scan cursor, so it must
/// never change.
///
/// The users of an application often choose the keys that it stores. With a weaker hash, they could construct any
/// number of keys with the same position, and every lookup of one of these keys would be slow.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

#[cfg(test)]
pub(crate) mod tests;
