//! The header with which the value of every collection begins, and the keys of a collection's chunks. A *chunk* is a
//! tree node that is stored as a record of its own. Records are sorted by a 64-bit *position* (see `key`).
//!
//! ```text
//! value:              var  the collection's number; 0 if it has no chunks, and then nothing of the next two
//!                     var  how many chunks it has
//!                     var  the number of its next new chunk
//!                          the body, which depends on the type
//! position of a chunk: 6 bits 48 + database, 14 bits slot, 22 bits collection, 22 bits chunk
//! key of a chunk:      u64 collection, u64 chunk, both big-endian
//! ```
//!
//! With this layout, the chunks of a hash slot form one range of positions, and so do the chunks of a collection. A
//! position contains only the low bits of the collection number and of the chunk number, so a few collections may share
//! a range. A chunk's key contains both numbers in full, and so tells those collections apart.

use std::ops::RangeInclusive;

use crate::encoding::{put_varint, take_varint};
use crate::key::{CHUNKS, Key, KeyRef, slot_begin};

/// How many bits of each of the two numbers a position has.
const NUMBER_BITS: u32 = 22;
const NUMBER_MASK: u64 = (1 << NUMBER_BITS) - 1;

/// The metadata about a collection's chunks, which is stored at the beginning of its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// The collection's id, which is never reused within its slot. It is 0 if the collection has no chunks.
    pub(crate) number: u64,
    pub(crate) chunk_count: u64,
    pub(crate) next_chunk: u64,
}

impl Header {
    /// Takes the header from the beginning of a collection's value.
    pub(crate) fn take(value: &mut &[u8]) -> Self {
        match take_varint(value) {
            0 => Self::default(),
            number => {
                Self { number, chunk_count: take_varint(value), next_chunk: take_varint(value) }
            }
        }
    }

    pub(crate) fn write(self, out: &mut impl Extend<u8>) {
        if self.chunk_count == 0 {
            put_varint(out, 0);
            return;
        }
        for field in [self.number, self.chunk_count, self.next_chunk] {
            put_varint(out, field);
        }
    }
}

/// Identifies a collection, and determines the keys of its chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CollectionId {
    pub(crate) db: u8,
    pub(crate) slot: u16,
    pub(crate) number: u64,
}

impl CollectionId {
    /// The collection with this number, at `key`.
    pub(crate) fn at(key: &Key, number: u64) -> Self {
        Self { db: key.space(), slot: key.slot(), number }
    }

    /// The collection to which the chunk with `key` belongs.
    pub(crate) fn from_chunk_key(key: KeyRef<'_>) -> Option<Self> {
        let number = u64::from_be_bytes(*key.bytes.first_chunk()?);
        Some(Self { db: key.space().checked_sub(CHUNKS)?, slot: key.slot(), number })
    }

    pub(crate) fn key_of(self, chunk: u64) -> Key {
        let bytes = [self.number, chunk].map(u64::to_be_bytes);
        Key::at(self.positions().start() | (chunk & NUMBER_MASK), bytes.as_flattened().into())
    }

    /// The number of the chunk that has `key`, unless that is a chunk of another collection.
    pub(crate) fn chunk_of(self, key: KeyRef<'_>) -> Option<u64> {
        let chunk = key.bytes.strip_prefix(&self.number.to_be_bytes())?;
        Some(u64::from_be_bytes(chunk.try_into().ok()?))
    }

    /// The range in which all its chunks lie.
    pub(crate) fn positions(self) -> RangeInclusive<u64> {
        let first =
            slot_begin(CHUNKS + self.db, self.slot) | ((self.number & NUMBER_MASK) << NUMBER_BITS);
        first..=first | NUMBER_MASK
    }
}
