//! Listpacks: the blocks of small collections since Redis 7.0, and of streams.
//!
//! ```text
//! u32  the length of the block
//! u16  the number of items; 65,535 if there are more
//!      the items: each an encoding, its data, and the length of both for reading backwards
//! u8   255
//! ```

use super::dialect::BackLength;
use super::format::{DecodeError, require};
use super::item::{Block, Item};
use super::reader::Reader;
use crate::budget::Budget;
use crate::level::costs::Work;

const HEADER_BYTES: usize = 6;
const END: u8 = 0xff;

/// The first byte of an item. Below `STRING_6_BITS`, the byte is an integer.
const STRING_6_BITS: u8 = 0x80;
const INTEGER_13_BITS: u8 = 0xc0;
const STRING_12_BITS: u8 = 0xe0;
const STRING_32_BITS: u8 = 0xf0;
const INTEGER_16_BITS: u8 = 0xf1;
const INTEGER_24_BITS: u8 = 0xf2;
const INTEGER_32_BITS: u8 = 0xf3;
const INTEGER_64_BITS: u8 = 0xf4;

/// A reader of a listpack's items.
pub(super) struct Listpack<'a> {
    reader: Reader<'a, 'a>,
    /// The number of unread items, if the header has a count.
    count: Option<u16>,
}

impl<'a> Listpack<'a> {
    pub(super) fn open(block: &'a [u8], budget: &'a Budget) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(block, budget);
        require(u32::from_le_bytes(reader.array()?) as usize == block.len())?;
        let count = Some(u16::from_le_bytes(reader.array()?)).filter(|count| *count < u16::MAX);
        Ok(Self { reader, count })
    }
}

impl<'a> Block<'a> for Listpack<'a> {
    fn next_item(&mut self) -> Result<Option<Item<'a>>, DecodeError> {
        let reader = &mut self.reader;
        if reader.rest == [END] {
            return require(self.count.unwrap_or(0) == 0).map(|()| None);
        }
        reader.budget.charge(Work::DecodeItem)?;
        require(self.count != Some(0))?;
        self.count = self.count.map(|count| count - 1);

        let len_before = reader.rest.len();
        let item = match reader.byte()? {
            number @ ..STRING_6_BITS => Item::Integer(number.into()),
            first @ STRING_6_BITS..INTEGER_13_BITS => {
                Item::Bytes(reader.bytes((first - STRING_6_BITS).into())?)
            }
            first @ INTEGER_13_BITS..STRING_12_BITS => {
                // The shifts replace the three bits of the encoding by the sign.
                Item::Integer((i16::from_be_bytes([first, reader.byte()?]) << 3 >> 3).into())
            }
            first @ STRING_12_BITS..STRING_32_BITS => {
                let len = u16::from_be_bytes([first - STRING_12_BITS, reader.byte()?]);
                Item::Bytes(reader.bytes(len.into())?)
            }
            STRING_32_BITS => {
                let len = u32::from_le_bytes(reader.array()?);
                Item::Bytes(reader.bytes(len as usize)?)
            }
            INTEGER_16_BITS => Item::Integer(reader.integer(2)?),
            INTEGER_24_BITS => Item::Integer(reader.integer(3)?),
            INTEGER_32_BITS => Item::Integer(reader.integer(4)?),
            INTEGER_64_BITS => Item::Integer(reader.integer(8)?),
            _ => return Err(DecodeError::Damaged),
        };
        let is_shortest =
            reader.budget.rules.restores_all_dialects && reader.rest.first() != Some(&0);
        let form = if is_shortest { BackLength::Shortest } else { BackLength::Padded };
        reader.bytes(form.bytes_for(len_before - reader.rest.len()))?;
        Ok(Some(item))
    }
}

/// Whether the encoding of the back-length after `string` differs between server versions.
pub(super) fn differs_by_version(string: &[u8]) -> bool {
    BackLength::differs_by_version(size_of_val(&STRING_32_BITS) + size_of::<u32>() + string.len())
}

/// Items for a new listpack.
pub(super) struct Items {
    bytes: Vec<u8>,
    count: usize,
    back_length: BackLength,
}

impl Items {
    pub(super) fn new(back_length: BackLength) -> Self {
        Self { bytes: Vec::new(), count: 0, back_length }
    }

    pub(super) fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn push_bytes(&mut self, bytes: &[u8]) {
        let [low, high, third, fourth] = (bytes.len() as u32).to_le_bytes();
        match bytes.len() {
            ..0x40 => self.push(&[STRING_6_BITS | low], bytes),
            0x40..0x1000 => self.push(&[STRING_12_BITS | high, low], bytes),
            _ => self.push(&[STRING_32_BITS, low, high, third, fourth], bytes),
        }
    }

    pub(super) fn push_integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..0x80 => self.push(&bytes[..1], &[]),
            -0x1000..0x1000 => self.push(&[INTEGER_13_BITS | (bytes[1] & 0x1f), bytes[0]], &[]),
            -0x8000..0x8000 => self.push(&[INTEGER_16_BITS], &bytes[..2]),
            -0x80_0000..0x80_0000 => self.push(&[INTEGER_24_BITS], &bytes[..3]),
            -0x8000_0000..0x8000_0000 => self.push(&[INTEGER_32_BITS], &bytes[..4]),
            _ => self.push(&[INTEGER_64_BITS], &bytes),
        }
    }

    pub(super) fn push_count(&mut self, count: usize) {
        self.push_integer(count.try_into().expect("so many items have no room in memory"));
    }

    /// The listpack of these items, and after them those of `more`.
    pub(super) fn into_listpack_with(self, more: &Self) -> Vec<u8> {
        let len = HEADER_BYTES + self.bytes.len() + more.bytes.len() + size_of_val(&END);
        let count = u16::try_from(self.count + more.count).unwrap_or(u16::MAX);
        [&(len as u32).to_le_bytes()[..], &count.to_le_bytes(), &self.bytes, &more.bytes, &[END]]
            .concat()
    }

    fn push(&mut self, encoding: &[u8], data: &[u8]) {
        const CONTINUES: u8 = 0x80;

        self.count += 1;
        self.bytes.extend_from_slice(encoding);
        self.bytes.extend_from_slice(data);

        let len = encoding.len() + data.len();
        let highest = self.back_length.bytes_for(len) - 1;
        self.bytes.push((len >> (7 * highest)) as u8);
        self.bytes.extend((0..highest).rev().map(|nth| (len >> (7 * nth)) as u8 | CONTINUES));
    }
}
