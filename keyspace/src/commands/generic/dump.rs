//! `DUMP` and `RESTORE`. They use Redis's format, so that tools can copy strings from Redis and back.
//!
//! ```text
//! u8   type: 0 for a string
//!      the string, encoded as in an RDB file
//! u16  RDB version
//! u64  CRC-64 of all bytes before it
//! ```

use crc::{CRC_64_REDIS, Crc, Table};

use crate::commands::prelude::*;
use crate::commands::time::TimeForm;
use crate::operation::VALUE_BYTES_MAX;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "dump",
        summary: "Returns a value in the form that RESTORE takes",
        since: "2.6.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Value,
        handler: dump,
        ..DEFAULTS
    },
    DataCommand {
        name: "restore",
        summary: "Sets a value from what DUMP returned",
        since: "2.6.0",
        group: Group::Generic,
        arity: AtLeast(4),
        flags: &[Write, DenyOom],
        categories: &[Category::Dangerous],
        keys: Keys::FIRST,
        key_flags: &[Ow, Update],
        handler: restore,
        ..DEFAULTS
    },
];

/// Redis 5.0 and later read this version. Strings are encoded alike in every version.
const RDB_VERSION: u16 = 9;

const TYPE_STRING: u8 = 0;

/// The first byte of an encoded string or length. Below `LENGTH_14_BITS`, the byte is the length.
const LENGTH_14_BITS: u8 = 0x40;
const LENGTH_32_BITS: u8 = 0x80;
const INTEGER_8_BITS: u8 = 0xc0;
const INTEGER_16_BITS: u8 = 0xc1;
const INTEGER_32_BITS: u8 = 0xc2;
const COMPRESSED: u8 = 0xc3;

/// Three bytes of LZF can stand for 264.
const LZF_EXPANSION_MAX: usize = 88;

/// The payload of `DUMP` is this much longer than its value.
pub const DUMP_OVERHEAD_BYTES: usize = 16;

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// `DUMP key`
fn dump(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let Some(value) = context.data.get_for_reply(key)? else { return Ok(Reply::Null) };
    context.data.budget.charge(Work::Dump { len: value.len() })?;

    let mut payload = Vec::with_capacity(value.len() + DUMP_OVERHEAD_BYTES);
    payload.extend([TYPE_STRING, LENGTH_32_BITS]);
    payload.extend((value.len() as u32).to_be_bytes());
    payload.extend_from_slice(&value);
    payload.extend(RDB_VERSION.to_le_bytes());
    payload.extend(CRC.checksum(&payload).to_le_bytes());
    Ok(Reply::Bulk(payload))
}

/// `RESTORE key milliseconds payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`
fn restore(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let time = args.take()?;
    let payload = args.take()?;
    let mut replaces = false;
    let mut time_form = TimeForm::Millis;
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"REPLACE" => replaces = true,
            b"ABSTTL" => time_form = TimeForm::UnixMillis,
            // These two steer eviction in Redis. This store evicts no key, so it ignores them.
            b"IDLETIME" | b"FREQ" => _ = args.take_integer()?,
            _ => return Err(CommandError::Syntax),
        }
    }

    if !replaces && context.data.exists(key) {
        return Err(CommandError::with_code("BUSYKEY", "Target key name already exists."));
    }
    let expiry = match integer(time)? {
        ..0 => return Err(CommandError::new("Invalid TTL value, must be >= 0")),
        0 => Expiry::Never,
        time => time_form.expiry(time, args.command())?,
    };
    context.data.budget.charge(Work::Decode { len_max: decoded_len_max(payload) })?;
    let value = decode_payload(payload)?;

    context.data.budget.charge(Work::Restore { len: value.len() })?;
    context.data.set(key, &value, expiry)?;
    Ok(Reply::ok())
}

/// The most bytes that decoding `payload` goes through, whether it succeeds or not.
fn decoded_len_max(payload: &[u8]) -> usize {
    let is_compressed = payload.get(1) == Some(&COMPRESSED);
    let expanded = if is_compressed { payload.len() * LZF_EXPANSION_MAX } else { 0 };
    payload.len() + expanded.min(VALUE_BYTES_MAX)
}

fn decode_payload(payload: &[u8]) -> CommandResult<Vec<u8>> {
    let content = match payload.split_last_chunk() {
        Some((content, crc)) if CRC.checksum(content) == u64::from_le_bytes(*crc) => content,
        _ => return Err(CommandError::new("DUMP payload version or checksum are wrong")),
    };
    let [TYPE_STRING, string @ .., _version_low, _version_high] = content else {
        return Err(CommandError::new("Bad data format: only strings can be restored"));
    };
    decode_string(string).ok_or_else(|| CommandError::new("Bad data format"))
}

/// Decodes an RDB string: an integer, compressed bytes, or a length and plain bytes.
fn decode_string(encoded: &[u8]) -> Option<Vec<u8>> {
    let number = match *encoded {
        [INTEGER_8_BITS, byte] => i32::from(byte.cast_signed()),
        [INTEGER_16_BITS, low, high] => i16::from_le_bytes([low, high]).into(),
        [INTEGER_32_BITS, ref bytes @ ..] => i32::from_le_bytes(bytes.try_into().ok()?),
        [COMPRESSED, ref rest @ ..] => {
            let (_compressed_len, rest) = split_length(rest)?;
            let (len, compressed) = split_length(rest)?;
            // A value that is too long is cut short here. The store then refuses it for its length.
            let value = decompress_lzf(compressed)?;
            return (value.len() == len || value.len() > VALUE_BYTES_MAX).then_some(value);
        }
        _ => {
            let (len, bytes) = split_length(encoded)?;
            return (len == bytes.len()).then(|| bytes.to_vec());
        }
    };
    Some(number.to_string().into())
}

/// Splits `bytes` into a length of 6, 14 or 32 bits, and the bytes after it.
fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match *bytes {
        [len @ ..LENGTH_14_BITS, ref rest @ ..] => Some((len.into(), rest)),
        [high @ LENGTH_14_BITS..LENGTH_32_BITS, low, ref rest @ ..] => {
            Some((u16::from_be_bytes([high - LENGTH_14_BITS, low]).into(), rest))
        }
        [LENGTH_32_BITS, ref rest @ ..] => {
            let (len, rest) = rest.split_first_chunk()?;
            Some((u32::from_be_bytes(*len) as usize, rest))
        }
        _ => None,
    }
}

/// Decompresses LZF, and stops early once the value is too long to be stored.
///
/// Each item begins with a control byte. If its upper three bits are 0, literal bytes follow.
/// Otherwise the item repeats earlier bytes: the upper bits give the length, and the lower five bits
/// begin the distance.
fn decompress_lzf(mut compressed: &[u8]) -> Option<Vec<u8>> {
    /// With this length in the control byte, the next byte adds to the length.
    const LONG_MATCH: usize = 7;
    const MATCH_LEN_OFFSET: usize = 2;

    let mut value = Vec::new();
    while !compressed.is_empty() && value.len() <= VALUE_BYTES_MAX {
        let mut next_byte = || compressed.split_off_first().map(|byte| usize::from(*byte));
        let control = next_byte()?;
        let upper_bits = control >> 5;
        let lower_bits = control & 0x1f;
        if upper_bits == 0 {
            value.extend(compressed.split_off(..=lower_bits)?);
            continue;
        }

        let extra_len = if upper_bits == LONG_MATCH { next_byte()? } else { 0 };
        let len = MATCH_LEN_OFFSET + upper_bits + extra_len;
        let distance = (lower_bits << 8) + next_byte()? + 1;
        // Byte by byte, since a match may overlap the bytes that it produces.
        let start = value.len().checked_sub(distance)?;
        for index in start..start + len {
            value.push(value[index]);
        }
    }
    Some(value)
}
