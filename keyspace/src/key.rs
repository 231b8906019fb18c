//! Records, and the order in which the store keeps them: by a number, their *position*, then by the bytes of their keys.
//!
//! ```text
//! a key:       6 bits database       14 bits slot       44 bits of the key's hash
//! a deadline:  6 bits 32 + database  41 bits deadline   17 bits of the key's hash
//! ```
//!
//! The records that share the first six bits are a *space*. So a database is one stretch of every table, and so is each
//! slot of it, and so are its deadlines, earliest first. A scan's cursor is one plain number that means the same at every
//! peer and after a restart, however many keys come and go in between; the Redis protocol has room for no more.

use crc::{CRC_16_XMODEM, Crc, Table};
use siphasher::sip::SipHasher13;

use crate::bytes::{Bytes, Entry};

/// How many databases clients have.
pub const DATABASES: u8 = 16;

/// How many slots there are.
pub const SLOTS: u16 = 1 << 14;

pub const SPACE_BITS: u32 = 6;
pub const SPACES: usize = 1 << SPACE_BITS;
const SPACE_SHIFT: u32 = u64::BITS - SPACE_BITS;
const SLOT_SHIFT: u32 = 44;
const DEADLINE_SHIFT: u32 = 17;

/// The database that holds the scripts.
pub const SCRIPTS: u8 = DATABASES;

/// The space with the deadlines of database 0. Databases between those of clients and this are for the store's own use.
pub const DEADLINES: u8 = 32;

/// Later deadlines share the place of this one, which the clock reaches after 69 years.
const DEADLINE_MAX: u64 = (1 << (SPACE_SHIFT - DEADLINE_SHIFT)) - 1;

/// A key with its place in the order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    position: u64,
    bytes: Bytes,
}

impl Key {
    /// The key `bytes` of database `db`. It stays in `entry` if it lies there and is long.
    pub fn new(db: u8, bytes: &[u8], entry: Entry<'_>) -> Self {
        Self { position: Place::of(db, bytes).position, bytes: Bytes::in_entry(bytes, entry) }
    }

    /// No key of this position, or a higher one, comes before it.
    pub fn first_of(position: u64) -> Self {
        Self { position, bytes: Bytes::default() }
    }

    /// The key of the record which says that this key is due at `deadline`.
    pub fn due_at(&self, deadline: u64) -> Self {
        let position = space_begin(DEADLINES + self.space())
            | (deadline.min(DEADLINE_MAX) << DEADLINE_SHIFT)
            | (self.position % (1 << DEADLINE_SHIFT));
        Self { position, bytes: self.bytes.clone() }
    }

    pub fn space(&self) -> u8 {
        space_of(self.position)
    }

    /// The same, in no entry of the log.
    pub fn out_of_entry(self) -> Self {
        Self { bytes: self.bytes.out_of_entry(), ..self }
    }

    /// The same, borrowed.
    pub fn place(&self) -> Place<'_> {
        Place { position: self.position, key: &self.bytes }
    }
}

/// A borrowed [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place<'a> {
    pub position: u64,
    pub key: &'a [u8],
}

impl<'a> Place<'a> {
    /// The place of `key` of database `db`.
    pub fn of(db: u8, key: &'a [u8]) -> Self {
        let hash = hash(key) >> (u64::BITS - SLOT_SHIFT);
        Self { position: slot_begin(db, key_slot(key)) | hash, key }
    }

    pub fn to_key(self) -> Key {
        Key { position: self.position, bytes: self.key.into() }
    }
}

/// What a key holds. `B` are its own bytes, or borrowed ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Value<B = Bytes> {
    pub bytes: B,
    /// The key is gone once the state's clock is beyond this, in milliseconds.
    pub deadline: Option<u64>,
    /// The index of the entry that changed it last; 0 if that came before the first stamp.
    pub changed: u64,
}

impl Value {
    pub fn borrowed(&self) -> Value<&[u8]> {
        Value { bytes: &self.bytes, deadline: self.deadline, changed: self.changed }
    }
}

/// The last write to a key: a value, or `None` if it was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub place: Place<'a>,
    pub value: Option<Value<&'a [u8]>>,
}

pub fn space_of(position: u64) -> u8 {
    (position >> SPACE_SHIFT) as u8
}

/// The lowest position of a space.
pub fn space_begin(space: u8) -> u64 {
    u64::from(space) << SPACE_SHIFT
}

/// The lowest position of a slot.
pub fn slot_begin(db: u8, slot: u16) -> u64 {
    space_begin(db) | (u64::from(slot) << SLOT_SHIFT)
}

/// The deadline that a position in a space of deadlines stands for.
pub fn deadline_of(position: u64) -> u64 {
    (position >> DEADLINE_SHIFT) & DEADLINE_MAX
}

/// The slot of a key, as in Redis Cluster: that of its `{tag}`, if it has one.
pub fn key_slot(key: &[u8]) -> u16 {
    static CRC: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let behind = &key[open + 1..];
        let close = behind.iter().position(|byte| *byte == b'}')?;
        (close > 0).then(|| &behind[..close])
    });
    CRC.checksum(tag.unwrap_or(key)) % SLOTS
}

/// SipHash-1-3 with the key 0. Part of the snapshot format and of every scan cursor: it must never change.
///
/// Users of a program often choose the keys that it stores. Of weaker hashes they could make any number of keys with
/// equal position, which makes each search for one of them slow. With this hash, a few can be found at great expense.
pub fn hash(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

#[cfg(test)]
pub(crate) mod tests;
