//! The bytes that a command is charged for holding a value of each type in memory.
//!
//! A cost never uses the `size_of` of a struct, enum or pointer, because that depends on the compiler and the
//! processor, and changes with the type's fields. These constants are the sizes in the build that introduced them, and
//! they are part of every feature level.

/// A rank, a position or a hash.
pub(crate) const NUMBER_BYTES: usize = 8;

/// A range of positions.
pub(crate) const RANGE_BYTES: usize = 16;

/// A reference to a byte string.
pub(crate) const SLICE_BYTES: usize = 16;

/// A vector, without its elements.
pub(crate) const VECTOR_BYTES: usize = 24;

/// A member of a sorted set with its score.
pub(crate) const SCORED_BYTES: usize = 24;

/// An element of `SORT` with what it is compared by.
pub(crate) const SORT_ITEM_BYTES: usize = 48;

pub(crate) const STREAM_ID_BYTES: usize = 16;

/// A copy of a consumer group's own fields.
pub(crate) const CONSUMER_GROUP_BYTES: usize = 64;

/// An iterator over the pending entries of a consumer group.
pub(crate) const PENDING_CURSOR_BYTES: usize = 512;

/// The record of an entry that a consumer has not acknowledged.
pub(crate) const PENDING_BYTES: usize = 40;

pub(crate) const OPEN_SET_BYTES: usize = 160;

pub(crate) const OPEN_STREAM_BYTES: usize = 240;

/// An open set or sorted set with its weight, as an input of `ZUNION` and its like.
pub(crate) const WEIGHTED_SET_BYTES: usize = 208;
