//! Records, and the order in which the store keeps them: first by a number, the *position* of their
//! key, and then by the bytes of their key.
//!
//! ```text
//! position of a key:       6 bits database       14 bits slot       44 bits of the key's hash
//! position of a deadline:  6 bits 32 + database  41 bits deadline   17 bits of the key's hash
//! position of a chunk:     6 bits 48 + database  14 bits slot       44 bits that name the chunk
//! ```
//!
//! The records that share the first six bits form a *space*. With this order a database is one
//! contiguous range of every table, and so is each of its slots. The deadlines of a database are
//! another range, earliest first.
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

/// How many databases clients have.
pub const DATABASES: u8 = 16;

/// How many slots there are.
pub const SLOTS: u16 = 1 << 14;

/// The space that holds the script cache. Spaces from here to [`DEADLINES`] are for the store's own use.
pub const SCRIPTS: u8 = DATABASES;

/// The space that lists the deleted collections whose chunks have not all been freed.
pub const GARBAGE: u8 = SCRIPTS + 1;

/// The space with the elements that pops have taken, and that may not have reached their clients.
pub const DELIVERIES: u8 = GARBAGE + 1;

/// The space that lists the collections which have expired while their slot was moving.
pub const OVERDUE: u8 = DELIVERIES + 1;

/// The space with the pieces of a request that is too long for one entry of the log.
pub(crate) const PIECES: u8 = OVERDUE + 1;

/// The space with one number at most: the size of the state for which the disks have room.
pub(crate) const DISK_LIMIT: u8 = PIECES + 1;

/// Another such space: the time before which no delivery is overdue.
pub(crate) const DELIVERY_GRACE: u8 = DISK_LIMIT + 1;

/// Another one, while the store is full: the size of the state when it became so.
pub(crate) const FULL_SINCE: u8 = DELIVERY_GRACE + 1;

/// Another one, while expiry pauses: the time at which the pause began.
pub(crate) const EXPIRY_PAUSE: u8 = FULL_SINCE + 1;

/// The space that lists the hashes with expiring fields of all databases, by the earliest deadline of each.
pub(crate) const FIELD_DEADLINES: u8 = EXPIRY_PAUSE + 1;

/// A space with one number after a flush: the position from which on that list and the next may name keys that are gone.
pub(crate) const FLUSHED_LISTINGS: u8 = FIELD_DEADLINES + 1;

/// The space that lists the keys of all databases by their earliest absolute deadline, or by that of a field.
pub(crate) const ABSOLUTE_DEADLINES: u8 = FLUSHED_LISTINGS + 1;

/// A space with one number while the store is full: the size of its content when it became so.
pub(crate) const DATA_WHEN_FULL: u8 = ABSOLUTE_DEADLINES + 1;

/// The space with the deadlines of database 0. Those of database `db` are in space `DEADLINES + db`.
pub const DEADLINES: u8 = 32;

/// The space with the chunks of the collections of database 0. Those of `db` are in `CHUNKS + db`.
pub const CHUNKS: u8 = DEADLINES + DATABASES;

pub(crate) const SPACE_BITS: u32 = 6;
pub(crate) const SPACES: usize = 1 << SPACE_BITS;

/// Where the fields of a position begin, counted from its lowest bit.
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
    /// The key `bytes` of database `db`. A long key that lies in `entry` is not copied.
    pub fn new(db: u8, bytes: &[u8], entry: LogEntry<'_>) -> Self {
        Self { position: KeyRef::of(db, bytes).position, bytes: Bytes::in_entry(bytes, entry) }
    }

    /// The key of a record whose position does not follow from a hash of its bytes.
    pub(crate) fn at(position: u64, bytes: Bytes) -> Self {
        Self { position, bytes }
    }

    /// The lowest key that has this position: where a search from that position begins.
    pub(crate) fn lowest_at(position: u64) -> Self {
        Self { position, bytes: Bytes::default() }
    }

    /// The key of the record which says that this key expires at `deadline`.
    pub(crate) fn deadline_record(&self, deadline: u64) -> Self {
        let position = space_begin(DEADLINES + self.space())
            | (deadline.min(DEADLINE_MAX) << DEADLINE_SHIFT)
            | (self.position % (1 << DEADLINE_SHIFT));
        Self { position, bytes: self.bytes.clone() }
    }

    /// The key of the record that lets a sweep look at this key at `deadline`: an absolute one, or that of a field.
    /// The lowest bits of its position name the database.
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

    /// The key with the same bytes, at the same place of another space.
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

    /// Whether this is a key of a client, and not that of one of the store's own records.
    pub fn is_of_client(&self) -> bool {
        self.space() < DATABASES
    }

    /// The slot of a key, or of a record that belongs to one.
    pub fn slot(&self) -> u16 {
        self.borrowed().slot()
    }

    /// The same key, copied out of the entry of the log if it lies in one.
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

/// The type of a value. Snapshots hold these numbers, and the pages of a move depend on their order.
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
    /// The index of the entry that changed the key last; 0 if that entry came before the first stamp.
    pub changed: u64,
}

impl Value {
    /// A value that no entry has written yet.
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

    /// The number of a collection that has chunks. Its value begins with that number.
    pub(crate) fn collection_number(self) -> Option<u64> {
        // A value whose bytes were taken out of the memtable is empty.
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

/// Whether a set of spaces, with one bit for each, has `space`.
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

/// The deadline in the position of a deadline record, or of a listing record.
pub(crate) fn deadline_of(position: u64) -> u64 {
    let time = (position >> DEADLINE_SHIFT) & DEADLINE_MAX;
    let is_absolute = space_of(position) == ABSOLUTE_DEADLINES;
    absolute_deadline(time * ABSOLUTE_UNIT_MILLIS).filter(|_| is_absolute).unwrap_or(time)
}

/// The slot of a key, as in Redis Cluster. If the key has a `{tag}`, the tag alone decides.
pub fn key_slot(key: &[u8]) -> u16 {
    static CRC: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);
    CRC.checksum(hash_tag(key).unwrap_or(key)) % SLOTS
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
/// The users of an application often choose the keys that it stores. With a weaker hash they could
/// make any number of keys with one position, and every search for one of these keys would be slow.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

#[cfg(test)]
pub(crate) mod tests;
