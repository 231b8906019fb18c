//! Encodes a collection as the number of its elements, followed by the elements.
//!
//! Streams and hashes with expiring fields have their own encodings (see `stream` and `expiring_hash`).

use super::dialect::{Dialect, ExpiringFields};
use super::format::value_type;
use super::writer::Writer;
use super::{expiring_hash, stream};
use crate::collection::field_times::FieldTimes;
use crate::commands::hash::value::Hash;
use crate::commands::list::value::List;
use crate::commands::set::value::Set;
use crate::commands::sorted_set::value::{End, SortedSet};
use crate::commands::stream::value::Stream;
use crate::database::Database;
use crate::key::{Kind, Value};
use crate::operation::OpError;

/// The type in which `value` is written.
pub(super) fn type_of(value: Value<&[u8]>, dialect: Dialect) -> u8 {
    match value.kind {
        Kind::String => value_type::STRING,
        Kind::List => value_type::LIST,
        Kind::Set => value_type::SET,
        Kind::Hash if FieldTimes::of(value).is_none() => value_type::HASH,
        Kind::Hash if dialect.expiring_fields == ExpiringFields::OfValkey => {
            value_type::HASH_EXPIRING_VALKEY
        }
        Kind::Hash => value_type::HASH_EXPIRING,
        Kind::SortedSet => value_type::SORTED_SET,
        Kind::Stream if dialect.has_active_times => value_type::STREAM_3,
        Kind::Stream => value_type::STREAM_2,
    }
}

/// Appends the content of the collection at `key`, which exists and is of this kind.
pub(super) fn content(
    data: &Database<'_>,
    key: &[u8],
    kind: Kind,
    writer: &mut Writer<'_>,
) -> Result<(), OpError> {
    match kind {
        Kind::String => Err(OpError::WrongType),
        Kind::List => list(&List::open_or_new(data, key)?, writer),
        Kind::Set => set(&Set::open_or_new(data, key)?, writer),
        Kind::Hash => hash(&Hash::open_or_new(data, key)?, writer),
        Kind::SortedSet => sorted_set(&SortedSet::open_or_new(data, key)?, writer),
        Kind::Stream => stream::encode(&Stream::open_or_new(data, key)?, writer),
    }
}

fn list(list: &List<'_>, writer: &mut Writer<'_>) -> Result<(), OpError> {
    writer.count(list.len())?;
    list.range(0..list.len()).try_for_each(|element| writer.string(element?))
}

fn set(set: &Set<'_>, writer: &mut Writer<'_>) -> Result<(), OpError> {
    writer.count(set.len())?;
    set.members().try_for_each(|member| writer.string(member?))
}

fn hash(hash: &Hash<'_>, writer: &mut Writer<'_>) -> Result<(), OpError> {
    if let Some(earliest) = hash.first_expiry_time() {
        return expiring_hash::encode(hash, earliest, writer);
    }
    writer.count(hash.count()?)?;
    for element in hash.fields() {
        let element = element?;
        writer.string(element.key)?;
        writer.string(element.value)?;
    }
    Ok(())
}

fn sorted_set(set: &SortedSet<'_>, writer: &mut Writer<'_>) -> Result<(), OpError> {
    writer.count(set.len())?;
    // Redis loads a set fastest if the highest score comes first.
    for scored in set.range(0..set.len(), End::Max) {
        let scored = scored?;
        writer.string(scored.member)?;
        writer.bytes(&scored.score.to_le_bytes())?;
    }
    Ok(())
}
