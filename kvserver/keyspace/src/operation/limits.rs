//! The limits on keys, values and results.
//!
//! The actual limits on values, results and work are the [`SizeLimits`](crate::SizeLimits), which grow with the
//! members' memory. The constants here are the lowest values that those limits can have.

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;

/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 4 << 20;

/// The longest element of a collection, in bytes: a field with its value, or an entry of a stream.
pub const ELEMENT_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX + 1024;

/// The longest pattern of `KEYS` and `SCAN`, in bytes. It is limited because matching may compare each byte of the
/// pattern with each byte of each key, and all other commands wait meanwhile.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// The most bytes that the answers to one request may have together. An operation whose answer would
/// exceed the limit has no effect, and answers [`AnswerTooLarge`](crate::OpError::AnswerTooLarge).
pub const ANSWER_BYTES_MAX: usize = 48 << 20;

/// The most bytes of values that one command or transaction may write or copy. This bounds
/// the memory that one entry of the log can take.
pub(crate) const UNIT_WORK_BYTES_MAX: usize = 128 << 20;

/// The most time that one command or transaction may take, in steps of about 20 ns.
pub(crate) const UNIT_WORK_STEPS_MAX: usize = 100_000_000;

/// A group records no new lease while it has this many lease records.
pub(crate) const LEASES_MAX: u64 = 1 << 16;

/// A group records no new lease while its lease records have this many bytes.
pub(crate) const LEASE_BYTES_MAX: u64 = 80 << 20;

/// This many bytes of `LEASE_BYTES_MAX` are reserved for pops that take at most [`SMALL_POP_BYTES_MAX`].
pub(crate) const LEASE_BYTES_RESERVED: u64 = 16 << 20;
pub(crate) const SMALL_POP_BYTES_MAX: usize = 64 << 10;

/// The overhead that is charged to the reply limit for each answer, and for each item in an answer, in addition to its
/// length. Even an empty item takes memory.
pub const ANSWER_ITEM_BYTES: usize = 16;
