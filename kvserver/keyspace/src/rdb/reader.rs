//! Reads lengths, strings and numbers from the front of an untrusted byte slice.
//!
//! A corrupt count in the input is harmless. Such a count never determines the size of an allocation, and a loop over
//! it stops at the end of the input.

use std::borrow::Cow;
use std::fmt::NumBuffer;

use super::format::{
    COMPRESSED, DecodeError, INTEGER_8_BITS, INTEGER_16_BITS, INTEGER_32_BITS, LENGTH_14_BITS,
    LENGTH_32_BITS, LENGTH_64_BITS, require,
};
use super::lzf;
use crate::budget::Budget;
use crate::level::costs::Work;
use crate::operation::{ELEMENT_BYTES_MAX, OpError};

/// The longest string that is accepted after decompression. It exceeds the limit for one element because the string may
/// be a whole listpack or ziplist that contains an element of the maximum size.
pub(super) const DECOMPRESSED_BYTES_MAX: usize = 2 * ELEMENT_BYTES_MAX;

/// Where a decoder takes its input from: a payload in memory, or a file.
pub(super) trait Source<'b> {
    fn budget(&self) -> &'b Budget;
    fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], DecodeError>;
    fn length(&mut self) -> Result<u64, DecodeError>;
    fn string(&mut self) -> Result<Cow<'_, [u8]>, DecodeError>;
}

impl<'b> Source<'b> for Reader<'_, 'b> {
    fn budget(&self) -> &'b Budget {
        self.budget
    }

    fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], DecodeError> {
        Reader::array(self)
    }

    fn length(&mut self) -> Result<u64, DecodeError> {
        Reader::length(self)
    }

    fn string(&mut self) -> Result<Cow<'_, [u8]>, DecodeError> {
        Reader::string(self)
    }
}

/// A reader of a byte slice. `rest` is the unread remainder.
pub(super) struct Reader<'a, 'b> {
    pub(super) rest: &'a [u8],
    pub(super) budget: &'b Budget,
}

impl<'a, 'b> Reader<'a, 'b> {
    pub(super) fn new(bytes: &'a [u8], budget: &'b Budget) -> Self {
        Self { rest: bytes, budget }
    }

    pub(super) fn bytes(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        self.rest.split_off(..len).ok_or(DecodeError::Damaged)
    }

    pub(super) fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], DecodeError> {
        self.bytes(LEN)?.try_into().map_err(|_| DecodeError::Damaged)
    }

    pub(super) fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a little-endian signed integer of 1 to 8 bytes.
    pub(super) fn integer(&mut self, len: usize) -> Result<i64, DecodeError> {
        let missing = size_of::<i64>() - len;
        let mut bytes = [0; size_of::<i64>()];
        bytes[missing..].copy_from_slice(self.bytes(len)?);
        Ok(i64::from_le_bytes(bytes) >> (8 * missing))
    }

    /// A number in the encoding of lengths: of 6, 14, 32 or 64 bits.
    pub(super) fn length(&mut self) -> Result<u64, DecodeError> {
        Ok(match self.byte()? {
            len @ ..LENGTH_14_BITS => len.into(),
            high @ LENGTH_14_BITS..LENGTH_32_BITS => {
                u16::from_be_bytes([high - LENGTH_14_BITS, self.byte()?]).into()
            }
            LENGTH_32_BITS => u32::from_be_bytes(self.array()?).into(),
            LENGTH_64_BITS => u64::from_be_bytes(self.array()?),
            _ => return Err(DecodeError::Damaged),
        })
    }

    /// A string: an integer, compressed bytes, or a length and plain bytes.
    pub(super) fn string(&mut self) -> Result<Cow<'a, [u8]>, DecodeError> {
        self.budget.charge(Work::DecodeItem)?;
        if !matches!(self.rest.first(), Some(INTEGER_8_BITS..=COMPRESSED)) {
            return self.size().and_then(|len| self.bytes(len)).map(Cow::Borrowed);
        }

        let number = match self.byte()? {
            INTEGER_8_BITS => self.integer(1)?,
            INTEGER_16_BITS => self.integer(2)?,
            INTEGER_32_BITS => self.integer(4)?,
            _ => return self.compressed_string().map(Cow::Owned),
        };
        Ok(Cow::Owned(number.format_into(&mut NumBuffer::new()).into()))
    }

    /// Fails unless all bytes have been read.
    pub(super) fn finish(&self) -> Result<(), DecodeError> {
        require(self.rest.is_empty())
    }

    fn size(&mut self) -> Result<usize, DecodeError> {
        self.length()?.try_into().map_err(|_| DecodeError::Damaged)
    }

    fn compressed_string(&mut self) -> Result<Vec<u8>, DecodeError> {
        let compressed_len = self.size()?;
        let len = self.size()?;
        let compressed = self.bytes(compressed_len)?;
        require(len <= compressed_len.saturating_mul(lzf::EXPANSION_MAX))?;
        if len > DECOMPRESSED_BYTES_MAX.max(self.budget.limits.value_bytes) {
            return Err(OpError::ValueTooLong.into());
        }

        self.budget.charge(Work::Decode { len_max: len })?;
        self.budget.charge(Work::NewElement { len })?;
        lzf::decompress(compressed, len).filter(|it| it.len() == len).ok_or(DecodeError::Damaged)
    }
}
