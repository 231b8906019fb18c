//! The parts of a value in an RDB file, and the reasons why a store cannot hold a key.

use std::borrow::Cow;
use std::fmt;

use crate::commands::stream::id::StreamId;
use crate::operation::KEY_BYTES_MAX;

/// The id of an entry of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId(pub(super) StreamId);

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0.millis, self.0.sequence)
    }
}

/// One part of a value, as a reader returns it.
///
/// The parts of a stream come in this order: its entries, its `History`, and then its consumer groups. Each group is
/// followed by its consumers, and each consumer by its pending entries.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Part<'a> {
    /// A whole string, an element of a list, or a member of a set.
    Bytes(&'a [u8]),
    /// A field of a hash, and its value.
    Field(&'a [u8], &'a [u8]),
    /// Likewise, with the Unix time in milliseconds at which the field expires.
    ExpiringField(&'a [u8], &'a [u8], u64),
    /// A member of a sorted set, and its score.
    Scored(&'a [u8], f64),
    /// An entry of a stream: its id, and its fields and values in turn.
    Entry(EntryId, &'a [Cow<'a, [u8]>]),
    /// The stream's counters, which also cover deleted entries.
    History {
        /// The highest id that was ever added.
        last_id: EntryId,
        /// The highest id that `XDEL` has deleted.
        max_deleted_id: EntryId,
        /// How many entries were ever added.
        entries_added: u64,
    },
    /// A consumer group.
    Group {
        /// Its name.
        name: &'a [u8],
        /// The id of the last entry delivered to it.
        last_id: EntryId,
        /// How many entries it has read, if that is known.
        entries_read: Option<u64>,
    },
    /// A consumer of the last group.
    Consumer {
        /// Its name.
        name: &'a [u8],
        /// The Unix time of its last attempt to read.
        seen_millis: u64,
        /// The Unix time at which it last got an entry.
        active_millis: Option<u64>,
    },
    /// A pending entry of the last consumer.
    Pending {
        /// The entry, which may have been deleted.
        id: EntryId,
        /// The Unix time of its last delivery.
        delivered_millis: u64,
        /// How often it was delivered.
        delivery_count: u64,
    },
}

/// Why a store cannot hold a key as it is in the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// The key itself is over the limit.
    #[error("the key is longer than {} KiB", KEY_BYTES_MAX >> 10)]
    KeyTooLong,
    /// A string, or a string in a collection, is over the limit.
    #[error("its value, or an element of it, is longer than {} MiB", .0 >> 20)]
    ValueTooLong(usize),
    /// The value has a module type with this name.
    #[error("it has the type {0}, which belongs to a Redis module")]
    Module(String),
    /// The value is an array.
    #[error("it is an array, a type that Oarlock does not have")]
    Array,
    /// Never returned, because the reader supports zipmaps.
    #[error("it has an encoding of Redis 2.4; load and save the file with a later Redis")]
    Zipmap,
    /// Never returned, because the reader supports hashes with expiring fields.
    #[error("fields of this hash expire, and in Oarlock only keys do; HPERSIST them at the source")]
    ExpiringFields,
    /// The value is a stream with pending entries that belong to no consumer.
    #[error("XNACK has left pending entries without a consumer; XAUTOCLAIM them at the source")]
    ReleasedEntries,
    /// A running server returned a value with this unknown type number.
    #[error(
        "it has the RDB type {0}, which this version of Oarlock does not know; copy it with ordinary read and write commands"
    )]
    UnknownType(u8),
    /// KeyDB has saved expiry times for members of a value that is not a hash.
    #[error(
        "some of its members expire (KeyDB's EXPIREMEMBER), which Oarlock supports only for hashes; store the members as fields of a hash"
    )]
    ExpiringMembers,
}
