//! Ziplists: the blocks of small collections up to Redis 6.2.
//!
//! ```text
//! u32  the length of the block
//! u32  the offset of the last item
//! u16  the number of items; 65,535 if there are more
//!      the items: each the length of the previous one, an encoding and its data
//! u8   255
//! ```

use super::format::{DecodeError, require};
use super::item::{Block, Item};
use super::reader::Reader;
use crate::budget::Budget;
use crate::level::costs::Work;

const END: u8 = 0xff;

/// The length of the previous item is in the four bytes after this one.
const LONG_PREVIOUS: u8 = 0xfe;

/// The first byte of an encoding. Strings have the lengths of the RDB format.
const STRING_32_BITS: u8 = 0x80;
const INTEGER_16_BITS: u8 = 0xc0;
const INTEGER_32_BITS: u8 = 0xd0;
const INTEGER_64_BITS: u8 = 0xe0;
const INTEGER_24_BITS: u8 = 0xf0;
const ZERO: u8 = 0xf1;
const INTEGER_8_BITS: u8 = 0xfe;

/// A reader of a ziplist's items.
pub(super) struct Ziplist<'a> {
    reader: Reader<'a, 'a>,
    /// The number of unread items, if the header has a count.
    count: Option<u16>,
}

impl<'a> Ziplist<'a> {
    pub(super) fn open(block: &'a [u8], budget: &'a Budget) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(block, budget);
        require(u32::from_le_bytes(reader.array()?) as usize == block.len())?;
        reader.bytes(size_of::<u32>())?;
        let count = Some(u16::from_le_bytes(reader.array()?)).filter(|count| *count < u16::MAX);
        Ok(Self { reader, count })
    }
}

impl<'a> Block<'a> for Ziplist<'a> {
    fn next_item(&mut self) -> Result<Option<Item<'a>>, DecodeError> {
        let reader = &mut self.reader;
        if reader.rest == [END] {
            return require(self.count.unwrap_or(0) == 0).map(|()| None);
        }
        reader.budget.charge(Work::DecodeItem)?;
        require(self.count != Some(0))?;
        self.count = self.count.map(|count| count - 1);

        match reader.byte()? {
            END => return Err(DecodeError::Damaged),
            LONG_PREVIOUS => _ = reader.bytes(size_of::<u32>())?,
            _ => {}
        }
        if let Some(..=STRING_32_BITS) = reader.rest.first() {
            let len = reader.length()?;
            return Ok(Some(Item::Bytes(reader.bytes(len as usize)?)));
        }

        Ok(Some(Item::Integer(match reader.byte()? {
            small @ ZERO..INTEGER_8_BITS => (small - ZERO).into(),
            INTEGER_8_BITS => reader.integer(1)?,
            INTEGER_16_BITS => reader.integer(2)?,
            INTEGER_24_BITS => reader.integer(3)?,
            INTEGER_32_BITS => reader.integer(4)?,
            INTEGER_64_BITS => reader.integer(8)?,
            _ => return Err(DecodeError::Damaged),
        })))
    }
}
