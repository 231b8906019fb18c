//! Decodes a value of any type, into a string or into a collection that is ready to be saved.

use std::borrow::Cow;

use super::format::{DecodeError, require, value_type};
use super::item::{Block, Item};
use super::listpack::Listpack;
use super::reader::{Reader, Source};
use super::ziplist::Ziplist;
use super::{expiring_hash, stream};
use crate::budget::Budget;
use crate::collection::Closed;
use crate::commands::hash::value::Hash;
use crate::commands::list::value::{End, List};
use crate::commands::set::value::Set;
use crate::commands::sorted_set::value::{Scored, SortedSet};
use crate::database::Database;
use crate::key::Kind;
use crate::level::costs::Work;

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
    let closed = match (kind_of(value_type), Packing::of(value_type)) {
        (Some(Kind::String), _) => return reader.string().map(Decoded::String),
        (Some(Kind::List), Some(packing)) => list(data, key, packing, reader),
        (Some(Kind::Set), Some(packing)) => set(data, key, packing, reader),
        (Some(Kind::Hash), Some(packing)) => hash(data, key, packing, reader),
        (Some(Kind::Hash), None) => expiring_hash::decode(data, key, value_type, reader),
        (Some(Kind::SortedSet), _) => sorted_set(data, key, value_type, reader),
        (Some(Kind::Stream), _) => stream::decode(data, key, value_type, reader),
        _ => Err(DecodeError::UnknownType(value_type)),
    };
    closed.map(Decoded::Collection)
}

/// The kind of the values of this type, if [`value`] takes them.
pub(super) fn kind_of(value_type: u8) -> Option<Kind> {
    Some(match value_type {
        value_type::STRING => Kind::String,
        value_type::LIST
        | value_type::LIST_ZIPLIST
        | value_type::LIST_QUICKLIST
        | value_type::LIST_QUICKLIST_2 => Kind::List,
        value_type::SET | value_type::SET_INTSET | value_type::SET_LISTPACK => Kind::Set,
        value_type::HASH | value_type::HASH_ZIPLIST | value_type::HASH_LISTPACK => Kind::Hash,
        value_type::SORTED_SET
        | value_type::SORTED_SET_TEXT
        | value_type::SORTED_SET_ZIPLIST
        | value_type::SORTED_SET_LISTPACK => Kind::SortedSet,
        value_type::STREAM_1
        | value_type::STREAM_2
        | value_type::STREAM_3
        | value_type::STREAM_4
        | value_type::STREAM_5 => Kind::Stream,
        _ if expiring_hash::TYPES.contains(&value_type) => Kind::Hash,
        _ => return None,
    })
}

/// How the strings of a collection are encoded.
#[derive(Clone, Copy)]
pub(super) enum Packing {
    /// A count, followed by that many strings.
    Plain,
    /// A count, followed by that many pairs of strings.
    PlainPairs,
    Intset,
    Ziplist,
    Listpack,
    /// A count, followed by that many ziplists.
    Ziplists,
    /// A count, followed by that many nodes. A node is either a listpack or a single long string, and begins with a
    /// number that says which of the two it is.
    Listpacks,
}

/// A callback that receives each string of a collection.
type Add<'f> = &'f mut dyn FnMut(&[u8]) -> Result<(), DecodeError>;

impl Packing {
    /// The layout of this type, if its values have nothing but strings.
    pub(super) fn of(value_type: u8) -> Option<Self> {
        Some(match value_type {
            value_type::LIST | value_type::SET => Self::Plain,
            value_type::HASH => Self::PlainPairs,
            value_type::SET_INTSET => Self::Intset,
            value_type::LIST_ZIPLIST
            | value_type::HASH_ZIPLIST
            | value_type::SORTED_SET_ZIPLIST => Self::Ziplist,
            value_type::SET_LISTPACK
            | value_type::HASH_LISTPACK
            | value_type::SORTED_SET_LISTPACK => Self::Listpack,
            value_type::LIST_QUICKLIST => Self::Ziplists,
            value_type::LIST_QUICKLIST_2 => Self::Listpacks,
            _ => return None,
        })
    }

    /// Calls `add` with each string.
    pub(super) fn unpack<'b>(
        self,
        reader: &mut impl Source<'b>,
        add: Add<'_>,
    ) -> Result<(), DecodeError> {
        const NODE_OF_ONE_STRING: u64 = 1;
        const NODE_OF_LISTPACK: u64 = 2;

        let budget = reader.budget();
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
    pub(super) fn unpack_pairs<'b>(
        self,
        reader: &mut impl Source<'b>,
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

/// An intset consists of the size of each integer, the number of integers, and the integers.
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
        data.budget.check_lengths(key, element.len())?;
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
        data.budget.check_lengths(key, member.len())?;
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
        data.budget.check_lengths(key, field.len().max(value.len()))?;
        require(hash.insert(field, value)?)
    })?;
    require(hash.count()? > 0).map(|()| hash.close())
}

fn sorted_set(
    data: &Database<'_>,
    key: &[u8],
    value_type: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    let mut set = SortedSet::new(data, key)?;
    unpack_scored(value_type, reader, |member, score| {
        data.budget.check_lengths(key, member.len())?;
        require(!score.is_nan() && set.score(member)?.is_none())?;
        Ok(set.insert_new(Scored { member, score })?)
    })?;
    require(set.len() > 0).map(|()| set.close())
}

/// Calls `add` with each member of a sorted set, and its score.
pub(super) fn unpack_scored<'b>(
    value_type: u8,
    reader: &mut impl Source<'b>,
    mut add: impl FnMut(&[u8], f64) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let budget = reader.budget();
    if let Some(packing) = Packing::of(value_type) {
        return packing
            .unpack_pairs(reader, |member, text| add(member, parse_score(budget, text)?));
    }

    let mut member = Vec::new();
    (0..reader.length()?).try_for_each(|_| {
        (*reader.string()?).clone_into(&mut member);
        let score = match value_type {
            value_type::SORTED_SET => f64::from_le_bytes(reader.array()?),
            _ => take_text_score(reader)?,
        };
        add(&member, score)
    })
}

/// Reads a score in the format before Redis 4.0: a length byte, followed by the score as text. The lengths 253, 254 and
/// 255 have no text, and stand for NaN, infinity and negative infinity.
fn take_text_score<'b>(reader: &mut impl Source<'b>) -> Result<f64, DecodeError> {
    match reader.array()? {
        [255] => Ok(f64::NEG_INFINITY),
        [254] => Ok(f64::INFINITY),
        [253] => Ok(f64::NAN),
        [len] => {
            let text = (0..len).map(|_| reader.array().map(|[byte]| byte));
            let text = text.collect::<Result<Vec<u8>, _>>()?;
            parse_score(reader.budget(), &text)
        }
    }
}

fn parse_score(budget: &Budget, text: &[u8]) -> Result<f64, DecodeError> {
    budget.charge(Work::ParseDouble { len: text.len() })?;
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(DecodeError::Damaged)
}
