//! Hashes with expiring fields. Each time is a Unix time in milliseconds.
//!
//! ```text
//! Redis:          u64 the earliest time, a count; for each field: 0 or one more than its time's distance from that,
//!                 the field, the value
//! Redis, packed:  u64 the earliest time, a listpack; for each field: the field, the value, 0 or its time
//! Valkey:         a count; for each field: the field, the value, i64 -1 or its time
//! ```

use super::dialect::ExpiringFields;
use super::format::value_type::{HASH_EXPIRING, HASH_EXPIRING_LISTPACK, HASH_EXPIRING_VALKEY};
use super::format::{DecodeError, require};
use super::item::Block as _;
use super::listpack::Listpack;
use super::reader::{Reader, Source};
use super::writer::Writer;
use crate::collection::Closed;
use crate::commands::hash::value::{FIELD_UNIX_MILLIS_MAX, Hash};
use crate::database::Database;
use crate::operation::OpError;

pub(super) const TYPES: [u8; 3] = [HASH_EXPIRING, HASH_EXPIRING_LISTPACK, HASH_EXPIRING_VALKEY];

/// Calls `add` with each field, its value, and its time if it has one.
pub(super) fn unpack<'b>(
    value_type: u8,
    reader: &mut impl Source<'b>,
    mut add: impl FnMut(&[u8], &[u8], Option<u64>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let mut add = |field: &[u8], value: &[u8], time: Option<u64>| {
        add(field, value, time.map(|time| time.min(FIELD_UNIX_MILLIS_MAX)))
    };
    if value_type == HASH_EXPIRING_VALKEY {
        return (0..reader.length()?).try_for_each(|_| {
            let field = reader.string()?.into_owned();
            let value = reader.string()?.into_owned();
            add(&field, &value, i64::from_le_bytes(reader.array()?).try_into().ok())
        });
    }

    let earliest = u64::from_le_bytes(reader.array()?);
    if value_type == HASH_EXPIRING {
        return (0..reader.length()?).try_for_each(|_| {
            let time =
                reader.length()?.checked_sub(1).map(|distance| earliest.saturating_add(distance));
            let field = reader.string()?.into_owned();
            add(&field, &reader.string()?, time)
        });
    }

    let budget = reader.budget();
    let block = reader.string()?;
    let mut items = Listpack::open(&block, budget)?;
    while let Some(field) = items.next_item()? {
        let value = items.item()?;
        let time = u64::try_from(items.item()?.to_integer()?).map_err(|_| DecodeError::Damaged)?;
        add(&field.to_bytes(), &value.to_bytes(), (time != 0).then_some(time))?;
    }
    Ok(())
}

/// Decodes the hash for `key`, without the fields that have already expired.
pub(super) fn decode(
    data: &Database<'_>,
    key: &[u8],
    value_type: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    if !data.rules().restores_expiring_fields {
        return Err(DecodeError::UnknownType(value_type));
    }
    let mut hash = Hash::new(data, key)?;
    let mut has_fields = false;
    unpack(value_type, reader, |field, value, time| {
        has_fields = true;
        data.budget.check_lengths(key, field.len().max(value.len()))?;
        require(hash.insert(field, value)?)?;
        time.map_or(Ok(()), |time| Ok(hash.expire(field, data.deadline_at(time))?))
    })?;
    require(has_fields).map(|()| hash.close())
}

/// Appends a hash whose first field expires at the Unix time `earliest`.
pub(super) fn encode(
    hash: &Hash<'_>,
    earliest: u64,
    writer: &mut Writer<'_>,
) -> Result<(), OpError> {
    let clock = hash.chunks.data().clock;
    let is_for_valkey = writer.dialect.expiring_fields == ExpiringFields::OfValkey;
    if !is_for_valkey {
        writer.bytes(&earliest.to_le_bytes())?;
    }

    writer.count(hash.count()?)?;
    for field in hash.fields() {
        let field = field?;
        let time = hash.deadline_of(field.key)?.map(|deadline| clock.unix_millis_of(deadline));
        if !is_for_valkey {
            writer.length(time.map_or(0, |time| time - earliest + 1))?;
        }
        writer.string(field.key)?;
        writer.string(field.value)?;
        if is_for_valkey {
            writer.bytes(&time.map_or(-1, u64::cast_signed).to_le_bytes())?;
        }
    }
    Ok(())
}
