//! The bytes of one record in a section.
//!
//! ```text
//! u64 position, u32 length of the rest of the record
//! u8  0 for a tombstone, or else the value's `Kind`; plus 128 if it has a deadline
//! a tombstone: the key
//! a value: var deadline if it has one, var index of its last change, var length of the key,
//!          the key, the value
//! ```

use std::io::{self, Write};
use std::ops::Range;

use crate::encoding::{Input, length, put_varint};
use crate::key::{KeyRef, Kind, Record, Value};

/// The value of the kind byte in a tombstone.
const TOMBSTONE: u8 = 0;

/// The flag in the kind byte of a record that has a deadline.
const HAS_DEADLINE: u8 = 0x80;

/// Where the length stands in a record, after the position.
const LENGTH_FIELD: Range<usize> = 8..12;

/// The `expect` message for decoding a record whose bytes storage has verified.
pub(super) const INTACT: &str = "records are as they were written";

/// A record of which only the position is decoded. A search skips most records in this form.
#[derive(Clone)]
pub(super) struct RawRecord<'a> {
    pub(super) position: u64,
    rest: &'a [u8],
}

impl<'a> RawRecord<'a> {
    /// Takes the first record out of `bytes`; `None` if they hold no whole one.
    #[inline]
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (record, later) = bytes.split_at_checked(claimed_len(bytes))?;
        *bytes = later;
        let position = u64::from_le_bytes(*record.first_chunk()?);
        Some(Self { position, rest: &record[LENGTH_FIELD.end..] })
    }

    pub(super) fn decode(self) -> Result<Record<'a>, String> {
        let position = self.position;
        let mut input = Input(self.rest);
        let [number] = input.array("kind")?;
        if number == TOMBSTONE {
            return Ok(Record { key: KeyRef { position, bytes: input.0 }, value: None });
        }

        let kind = Kind::from_number(number & !HAS_DEADLINE)
            .ok_or_else(|| format!("a record of the unknown kind {number}"))?;
        let has_deadline = number & HAS_DEADLINE != 0;
        let deadline = has_deadline.then(|| input.varint("deadline")).transpose()?;
        let changed = input.varint("index")?;
        let key_len = input.varint("length")?;

        let (key, bytes) = input.0.split_at_checked(key_len as usize).ok_or("a key is cut")?;
        let value = Value { kind, bytes, deadline, changed };
        Ok(Record { key: KeyRef { position, bytes: key }, value: Some(value) })
    }
}

/// Encodes everything except the bytes of the value into `prefix`. Returns the value's bytes without copying them.
pub(super) fn encode_up_to_value<'a>(
    Record { key, value }: Record<'a>,
    prefix: &mut Vec<u8>,
) -> &'a [u8] {
    prefix.clear();
    prefix.extend(key.position.to_le_bytes());
    prefix.resize(LENGTH_FIELD.end, 0);
    match value {
        None => prefix.push(TOMBSTONE),
        Some(Value { kind, deadline, changed, .. }) => {
            prefix.push(if deadline.is_some() { kind as u8 | HAS_DEADLINE } else { kind as u8 });
            if let Some(deadline) = deadline {
                put_varint(prefix, deadline);
            }
            put_varint(prefix, changed);
            put_varint(prefix, key.bytes.len() as u64);
        }
    }
    prefix.extend(key.bytes);

    let value_bytes = value.unwrap_or_default().bytes;
    let rest_len = length(prefix.len() - LENGTH_FIELD.end + value_bytes.len());
    prefix[LENGTH_FIELD].copy_from_slice(&rest_len);
    value_bytes
}

/// The length of the first record in `bytes` according to its length field, which is not validated.
#[inline]
pub(super) fn claimed_len(bytes: &[u8]) -> usize {
    let field = bytes.get(LENGTH_FIELD).and_then(|field| field.try_into().ok());
    LENGTH_FIELD.end + field.map_or(0, u32::from_le_bytes) as usize
}

/// Writes a record, and returns its length. `prefix` is a scratch buffer.
pub(super) fn write_record(
    out: &mut dyn Write,
    record: Record<'_>,
    prefix: &mut Vec<u8>,
) -> io::Result<usize> {
    let value = encode_up_to_value(record, prefix);
    out.write_all(prefix)?;
    out.write_all(value)?;
    Ok(prefix.len() + value.len())
}
