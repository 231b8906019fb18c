//! Decodes a value of any type, into a string or into a collection that is ready to be saved.

use std::borrow::Cow;

use super::format::{DecodeError, require, value_type};
use super::item::{Block, Item};
use super::listpack::Listpack;
use super::reader::Reader;
use super::stream;
use super::ziplist::Ziplist;
use crate::collection::Closed;
use crate::commands::hash::value::Hash;
use crate::commands::list::value::{End, List};
use crate::commands::set::value::Set;
use crate::commands::sorted_set::value::{Scored, SortedSet};
use crate::database::{Database, check_lengths};
use crate::level::prices::Work;

/// A value that is not in the keyspace yet.
pub(crate) enum Decoded<'a> {
    String(Cow<'a, [u8]>),
    Collection(Closed),
}

/// Takes a value of this type from `reader`, for `key`.
pub(super) fn value<'a>(
    data: &Database<'_>,
    key: &[u8],
    value_type: u8,
    reader: &mut Reader<'a, '_>,
) -> Result<Decoded<'a>, DecodeError> {
    let closed = match value_type {
        value_type::STRING => return reader.string().map(Decoded::String),
        value_type::LIST => list(data, key, Packing::Plain, reader),
        value_type::LIST_ZIPLIST => list(data, key, Packing::Ziplist, reader),
        value_type::LIST_QUICKLIST => list(data, key, Packing::Ziplists, reader),
        value_type::LIST_QUICKLIST_2 => list(data, key, Packing::Listpacks, reader),
        value_type::SET => set(data, key, Packing::Plain, reader),
        value_type::SET_INTSET => set(data, key, Packing::Intset, reader),
        value_type::SET_LISTPACK => set(data, key, Packing::Listpack, reader),
        value_type::HASH => hash(data, key, Packing::PlainPairs, reader),
        value_type::HASH_ZIPLIST => hash(data, key, Packing::Ziplist, reader),
        value_type::HASH_LISTPACK => hash(data, key, Packing::Listpack, reader),
        value_type::SORTED_SET
        | value_type::SORTED_SET_TEXT
        | value_type::SORTED_SET_ZIPLIST
        | value_type::SORTED_SET_LISTPACK => sorted_set(data, key, value_type, reader),
        value_type::STREAM_1 | value_type::STREAM_2 | value_type::STREAM_3 => {
            stream::decode(data, key, value_type, reader)
        }
        _ => Err(DecodeError::UnknownType(value_type)),
    };
    closed.map(Decoded::Collection)
}

/// How the strings of a collection are laid out.
#[derive(Clone, Copy)]
enum Packing {
    /// A count, and so many strings.
    Plain,
    /// A count, and twice so many strings.
    PlainPairs,
    Intset,
    Ziplist,
    Listpack,
    /// A count, and so many ziplists.
    Ziplists,
    /// A count, and so many listpacks or long strings, each after a number that says which it is.
    Listpacks,
}

/// A function that takes the next string of a collection.
type Add<'f> = &'f mut dyn FnMut(&[u8]) -> Result<(), DecodeError>;

impl Packing {
    /// Calls `add` with each string.
    fn unpack(self, reader: &mut Reader<'_, '_>, add: Add<'_>) -> Result<(), DecodeError> {
        const NODE_OF_ONE_STRING: u64 = 1;
        const NODE_OF_LISTPACK: u64 = 2;

        let budget = reader.budget;
        match self {
            Self::Plain => (0..reader.length()?).try_for_each(|_| add(&reader.string()?)),
            Self::PlainPairs => {
                (0..reader.length()?.saturating_mul(2)).try_for_each(|_| add(&reader.string()?))
            }
            Self::Intset => unpack_intset(Reader::new(&reader.string()?, budget), add),
            Self::Ziplist => unpack_block(Ziplist::open(&reader.string()?, budget)?, add),
            Self::Listpack => unpack_block(Listpack::open(&reader.string()?, budget)?, add),
            Self::Ziplists => {
                (0..reader.length()?).try_for_each(|_| Self::Ziplist.unpack(reader, add))
            }
            Self::Listpacks => (0..reader.length()?).try_for_each(|_| match reader.length()? {
                NODE_OF_ONE_STRING => add(&reader.string()?),
                NODE_OF_LISTPACK => Self::Listpack.unpack(reader, add),
                _ => Err(DecodeError::Damaged),
            }),
        }
    }

    /// Calls `add` with two strings at a time.
    fn unpack_pairs(
        self,
        reader: &mut Reader<'_, '_>,
        mut add: impl FnMut(&[u8], &[u8]) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let mut first = Vec::new();
        let mut has_first = false;
        self.unpack(reader, &mut |string| {
            has_first = !has_first;
            if has_first {
                string.clone_into(&mut first);
                return Ok(());
            }
            add(&first, string)
        })?;
        require(!has_first)
    }
}

fn unpack_block<'a>(mut block: impl Block<'a>, add: Add<'_>) -> Result<(), DecodeError> {
    while let Some(item) = block.next_item()? {
        add(&item.to_bytes())?;
    }
    Ok(())
}

/// An intset has the length of each integer, their number, and the integers.
fn unpack_intset(mut block: Reader<'_, '_>, add: Add<'_>) -> Result<(), DecodeError> {
    let integer_len = u32::from_le_bytes(block.array()?);
    require(matches!(integer_len, 2 | 4 | 8))?;
    for _ in 0..u32::from_le_bytes(block.array()?) {
        block.budget.charge(Work::DecodeItem)?;
        add(&Item::Integer(block.integer(integer_len as usize)?).to_bytes())?;
    }
    block.finish()
}

fn list(
    data: &Database<'_>,
    key: &[u8],
    packing: Packing,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    let mut list = List::new(data, key)?;
    packing.unpack(reader, &mut |element| {
        check_lengths(key, element.len())?;
        Ok(list.push(End::Right, element)?)
    })?;
    require(list.len() > 0).map(|()| list.close())
}

fn set(
    data: &Database<'_>,
    key: &[u8],
    packing: Packing,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    let mut set = Set::new(data, key)?;
    packing.unpack(reader, &mut |member| {
        check_lengths(key, member.len())?;
        require(set.insert(member)?)
    })?;
    require(set.len() > 0).map(|()| set.close())
}

fn hash(
    data: &Database<'_>,
    key: &[u8],
    packing: Packing,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    let mut hash = Hash::new(data, key)?;
    packing.unpack_pairs(reader, |field, value| {
        check_lengths(key, field.len().max(value.len()))?;
        require(hash.insert(field, value)?)
    })?;
    require(hash.len() > 0).map(|()| hash.close())
}

fn sorted_set(
    data: &Database<'_>,
    key: &[u8],
    value_type: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    let mut set = SortedSet::new(data, key)?;
    let mut add = |member: &[u8], score: f64| {
        check_lengths(key, member.len())?;
        require(!score.is_nan() && set.score(member)?.is_none())?;
        Ok(set.insert_new(Scored { member, score })?)
    };
    let add_text = |member: &[u8], score: &[u8]| add(member, parse_score(data, score)?);

    match value_type {
        value_type::SORTED_SET_ZIPLIST => Packing::Ziplist.unpack_pairs(reader, add_text)?,
        value_type::SORTED_SET_LISTPACK => Packing::Listpack.unpack_pairs(reader, add_text)?,
        _ => {
            for _ in 0..reader.length()? {
                let member = reader.string()?;
                let score = match value_type {
                    value_type::SORTED_SET => f64::from_le_bytes(reader.array()?),
                    _ => take_text_score(data, reader)?,
                };
                add(&member, score)?;
            }
        }
    }
    require(set.len() > 0).map(|()| set.close())
}

/// A score as Redis wrote it before version 4.0: a byte that is its length or names it, and its
/// text.
fn take_text_score(data: &Database<'_>, reader: &mut Reader<'_, '_>) -> Result<f64, DecodeError> {
    match reader.byte()? {
        255 => Ok(f64::NEG_INFINITY),
        254 => Ok(f64::INFINITY),
        253 => Ok(f64::NAN),
        len => parse_score(data, reader.bytes(len.into())?),
    }
}

fn parse_score(data: &Database<'_>, text: &[u8]) -> Result<f64, DecodeError> {
    data.budget.charge(Work::ParseDouble { len: text.len() })?;
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(DecodeError::Damaged)
}
