//! An item of a listpack or of a ziplist.

use std::borrow::Cow;
use std::fmt::NumBuffer;

use super::format::DecodeError;

/// A string. Redis packs one that is the text of an integer as that integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Item<'a> {
    Bytes(&'a [u8]),
    Integer(i64),
}

impl<'a> Item<'a> {
    pub(super) fn to_bytes(self) -> Cow<'a, [u8]> {
        match self {
            Self::Bytes(bytes) => Cow::Borrowed(bytes),
            Self::Integer(number) => Cow::Owned(number.format_into(&mut NumBuffer::new()).into()),
        }
    }

    pub(super) fn to_integer(self) -> Result<i64, DecodeError> {
        match self {
            Self::Bytes(_) => Err(DecodeError::Damaged),
            Self::Integer(number) => Ok(number),
        }
    }
}

/// A block of items, which is read from its beginning.
pub(super) trait Block<'a> {
    /// The next item, or `None` at the end of a well-formed block.
    fn next_item(&mut self) -> Result<Option<Item<'a>>, DecodeError>;

    /// The next item, which must be there.
    fn item(&mut self) -> Result<Item<'a>, DecodeError> {
        self.next_item()?.ok_or(DecodeError::Damaged)
    }
}
