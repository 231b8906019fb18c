//! The payload of `DUMP` and `RESTORE`.
//!
//! ```text
//! u8   the type
//!      the value
//! u16  the version of the RDB format
//! u64  CRC-64 of all bytes before it
//! ```

use std::borrow::Cow;

use crc::{CRC_64_REDIS, Crc, Table};

use super::decode::{self, Decoded};
use super::format::{DecodeError, LENGTH_32_BITS, LIBRARY, value_type};
use super::reader::Reader;
use super::writer::Writer;
use super::{encode, lenient};
use crate::commands::context::CommandResult;
use crate::commands::error::CommandError;
use crate::database::Database;
use crate::key::Kind;
use crate::level::costs::Work;
use crate::level::sizes;
use crate::operation::OpError;

/// The payload of `DUMP` is this much longer than a string.
pub const DUMP_OVERHEAD_BYTES: usize = 16;

/// The RDB version of most payloads. Redis refuses a version above its own, and accepts this one since Redis 5.0.
const VERSION: u16 = 9;

/// The RDB version of Redis 7.2, the first whose stream encoding includes a consumer's active time.
pub(super) const STREAM_VERSION: u16 = 11;

/// The versions of Redis 7.0 and 7.4.
const FUNCTIONS_VERSION: u16 = 10;
const EXPIRING_HASH_VERSION: u16 = 12;

/// The version and the checksum.
pub(super) const TRAILER_BYTES: usize = 10;

pub(super) static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The payload for `key`, if that exists. It is charged as a reply.
pub(crate) fn dump(data: &Database<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, OpError> {
    let stored = data.value(key).unwrap_or_default();
    let kind = stored.kind;
    let value = if kind == Kind::String {
        let Some(value) = data.get_for_reply(key)? else { return Ok(None) };
        data.budget.charge(Work::Dump { len: value.len() })?;
        encode_string(&value)
    } else {
        let mut writer = Writer::new(&data.budget);
        writer.bytes(&[encode::type_of(stored, writer.dialect)])?;
        encode::content(data, key, kind, &mut writer)?;
        data.budget.charge_reply(writer.out.len())?;
        data.budget.charge(Work::Dump { len: writer.out.len() })?;
        writer.out
    };

    let version = match value[0] {
        value_type::STREAM_3 => STREAM_VERSION,
        value_type::HASH_EXPIRING => EXPIRING_HASH_VERSION,
        _ => VERSION,
    };
    Ok(Some(seal(value, version)))
}

/// Appends the version and the checksum to an encoded type and value.
pub(super) fn seal(mut payload: Vec<u8>, version: u16) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    payload.extend(CRC.checksum(&payload).to_le_bytes());
    payload
}

/// Encodes a string with a 32-bit length, even if it is short. These bytes were released with feature level 1, and must
/// not change.
fn encode_string(value: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(value.len() + DUMP_OVERHEAD_BYTES);
    payload.extend([value_type::STRING, LENGTH_32_BITS]);
    payload.extend((value.len() as u32).to_be_bytes());
    payload.extend_from_slice(value);
    payload
}

/// The value in `payload`, for `key`.
///
/// The version is not checked. A type keeps its encoding in all versions, so most values of a later
/// Redis or of Valkey can be read.
pub(crate) fn restore<'a>(
    data: &Database<'_>,
    key: &[u8],
    payload: &'a [u8],
) -> CommandResult<Decoded<'a>> {
    let without_version = unseal(data, payload)?;

    if data.rules().restores_only_strings {
        let value = lenient::string(without_version, &data.budget)?;
        data.budget.charge(Work::Restore { len: value.len() })?;
        return Ok(Decoded::String(value.into()));
    }

    let mut reader = Reader::new(without_version, &data.budget);
    let decoded = match decode::value(data, key, reader.byte()?, &mut reader) {
        Err(DecodeError::UnknownType(number)) if data.rules().restores_expiring_fields => {
            return Err(CommandError::new(format!(
                "Bad data format: the RDB type {number} is not supported; copy the value by commands"
            )));
        }
        decoded => decoded?,
    };
    reader.finish()?;
    Ok(decoded)
}

/// The bytes of `payload` before its version, if its checksum is right.
fn unseal<'a>(data: &Database<'_>, payload: &'a [u8]) -> CommandResult<&'a [u8]> {
    data.budget.charge(Work::Decode { len_max: payload.len() })?;
    let content = match payload.split_last_chunk() {
        Some((content, crc)) if CRC.checksum(content) == u64::from_le_bytes(*crc) => content,
        _ => return Err(CommandError::new("DUMP payload version or checksum are wrong")),
    };
    Ok(content.split_last_chunk::<2>().map_or(&[][..], |(value, _)| value))
}

/// The payload of `FUNCTION DUMP`. It is charged as a reply.
pub(crate) fn dump_libraries(data: &Database<'_>) -> Result<Vec<u8>, OpError> {
    let mut writer = Writer::new(&data.budget);
    for library in data.keyspace().settings().libraries().iter() {
        writer.bytes(&[LIBRARY])?;
        writer.string(&library.code)?;
    }
    data.budget.charge_reply(writer.out.len())?;
    data.budget.charge(Work::Dump { len: writer.out.len() })?;
    Ok(seal(writer.out, FUNCTIONS_VERSION))
}

/// The code of each library in a payload of `FUNCTION DUMP`.
pub(crate) fn libraries_in<'a>(
    data: &Database<'_>,
    payload: &'a [u8],
) -> CommandResult<Vec<Cow<'a, [u8]>>> {
    let mut reader = Reader::new(unseal(data, payload)?, &data.budget);
    let mut codes = Vec::new();
    while !reader.rest.is_empty() {
        if reader.byte()? != LIBRARY {
            return Err(CommandError::new("given type is not a function"));
        }
        data.budget.charge(Work::NewElement { len: 2 * sizes::SLICE_BYTES })?;
        codes.push(reader.string()?);
    }
    Ok(codes)
}
