//! The numbers that stand for types and encodings in the RDB format, and the error of decoding.

use crate::commands::error::CommandError;
use crate::operation::OpError;

/// The type byte that precedes a value. A data type has one number for each encoding that Redis has used for it.
pub(super) mod value_type {
    pub(crate) const STRING: u8 = 0;
    pub(crate) const LIST: u8 = 1;
    pub(crate) const SET: u8 = 2;
    pub(crate) const SORTED_SET_TEXT: u8 = 3;
    pub(crate) const HASH: u8 = 4;
    pub(crate) const SORTED_SET: u8 = 5;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_INTSET: u8 = 11;
    pub(crate) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    pub(crate) const LIST_QUICKLIST: u8 = 14;
    pub(crate) const STREAM_1: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const SORTED_SET_LISTPACK: u8 = 17;
    pub(crate) const LIST_QUICKLIST_2: u8 = 18;
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    pub(crate) const STREAM_3: u8 = 21;
    /// No release of Redis writes this number.
    pub(crate) const HASH_EXPIRING_VALKEY: u8 = 22;
    pub(crate) const HASH_EXPIRING: u8 = 24;
    pub(crate) const HASH_EXPIRING_LISTPACK: u8 = 25;
    pub(crate) const STREAM_4: u8 = 26;
    pub(crate) const STREAM_5: u8 = 27;
}

/// The byte in front of the code of a library of functions.
pub(super) const LIBRARY: u8 = 245;

/// The first byte of an encoded string or length. Below `LENGTH_14_BITS`, the byte is the length.
pub(super) const LENGTH_14_BITS: u8 = 0x40;
pub(super) const LENGTH_32_BITS: u8 = 0x80;
pub(super) const LENGTH_64_BITS: u8 = 0x81;
pub(super) const INTEGER_8_BITS: u8 = 0xc0;
pub(super) const INTEGER_16_BITS: u8 = 0xc1;
pub(super) const INTEGER_32_BITS: u8 = 0xc2;
pub(super) const COMPRESSED: u8 = 0xc3;

/// Why a value could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecodeError {
    /// The bytes are not a value that Redis could have written.
    Damaged,
    /// The value has a type of a module, or of a later version of Redis.
    UnknownType(u8),
    /// The value is a stream with pending entries that belong to no consumer.
    ReleasedEntries,
    /// The value exceeds a limit of the store.
    Store(OpError),
}

impl From<OpError> for DecodeError {
    fn from(error: OpError) -> Self {
        Self::Store(error)
    }
}

impl From<DecodeError> for CommandError {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Damaged => Self::new("Bad data format"),
            DecodeError::UnknownType(number) => Self::new(format!(
                "Bad data format: the RDB type {number} is not supported; values of modules and \
                 hashes with expiring fields must be copied by commands"
            )),
            DecodeError::ReleasedEntries => Self::new(
                "Bad data format: pending entries without a consumer are not supported; \
                 XAUTOCLAIM those that XNACK has released",
            ),
            DecodeError::Store(error) => error.into(),
        }
    }
}

/// Fails unless the bytes meet a condition of the format.
pub(super) fn require(condition: bool) -> Result<(), DecodeError> {
    if condition { Ok(()) } else { Err(DecodeError::Damaged) }
}
