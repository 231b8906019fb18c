//! `DUMP` and `RESTORE`, in the format of Redis, so that tools can copy strings from there and back.
//!
//! ```text
//! u8 type, 0: a string; the string as in an RDB file; u16 RDB version; u64 CRC of all that
//! ```

use crc::{CRC_64_REDIS, Crc};

use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied};
use crate::commands::plan::{SYNTAX, TimeForm, integer};
use crate::operation::{Expiry, VALUE_BYTES_MAX};
use crate::reply::Reply;

/// Redis reads this version since 5.0. Strings are the same in every version.
const RDB_VERSION: u16 = 9;

static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

pub(crate) fn dump(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let Some(value) = call.data.copy(&words[1])? else { return Ok(Reply::Null) };
    call.data.budget.work(value.len())?;
    let len = (value.len() as u32).to_be_bytes();
    let mut payload = [&[0, 0x80], &len[..], &value, &RDB_VERSION.to_le_bytes()].concat();
    payload.extend(CRC.checksum(&payload).to_le_bytes());
    Ok(Reply::Bulk(payload))
}

/// `RESTORE key milliseconds payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ n]`.
pub(crate) fn restore(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let (mut replaces, mut is_absolute, mut options) = (false, false, words[4..].iter());
    while let Some(option) = options.next() {
        match option.to_ascii_uppercase().as_slice() {
            b"REPLACE" => replaces = true,
            b"ABSTTL" => is_absolute = true,
            // Keys are never evicted, so their use is not noted.
            b"IDLETIME" | b"FREQ" => _ = integer(options.next().ok_or(SYNTAX)?)?,
            _ => return Err(SYNTAX.into()),
        }
    }
    if !replaces && call.data.get(&words[1]).is_some() {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let expiry = match integer(&words[2])? {
        ..0 => return Err("ERR Invalid TTL value, must be >= 0".into()),
        0 => Expiry::Never,
        time => TimeForm { is_millis: true, is_absolute }.expiry(time, "restore")?,
    };
    let checked = words[3]
        .split_last_chunk()
        .filter(|(all, crc)| CRC.checksum(all) == u64::from_le_bytes(**crc));
    let value = match checked {
        Some(([0, string @ .., _, _], _)) => decode(string).ok_or("ERR Bad data format")?,
        Some(_) => return Err("ERR Bad data format: only strings can be restored".into()),
        None => return Err("ERR DUMP payload version or checksum are wrong".into()),
    };
    call.data.budget.work(value.len())?;
    call.data.set(&words[1], &value, expiry)?;
    Ok(Reply::ok())
}

/// A string is an integer, compressed bytes, or a length and plain bytes.
fn decode(string: &[u8]) -> Option<Vec<u8>> {
    match *string {
        [0xc0, a] => Some(a.cast_signed().to_string().into()),
        [0xc1, a, b] => Some(i16::from_le_bytes([a, b]).to_string().into()),
        [0xc2, a, b, c, d] => Some(i32::from_le_bytes([a, b, c, d]).to_string().into()),
        [0xc3, ref rest @ ..] => {
            let (len, packed) = length(length(rest)?.1)?;
            unpack(packed).filter(|value| value.len() == len || value.len() > VALUE_BYTES_MAX)
        }
        _ => length(string).and_then(|(len, bytes)| (len == bytes.len()).then(|| bytes.to_vec())),
    }
}

/// A length of 6, 14 or 32 bits, and the bytes behind it.
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match *bytes {
        [a @ ..0x40, ref rest @ ..] => Some((a.into(), rest)),
        [a @ 0x40..0x80, b, ref rest @ ..] => {
            Some((u16::from_be_bytes([a - 0x40, b]).into(), rest))
        }
        [0x80, a, b, c, d, ref rest @ ..] => {
            Some((u32::from_be_bytes([a, b, c, d]) as usize, rest))
        }
        _ => None,
    }
}

/// Decompresses LZF: runs of plain bytes, and references to earlier ones. Ends once the value is too long to be stored.
fn unpack(mut packed: &[u8]) -> Option<Vec<u8>> {
    let mut value = Vec::new();
    while !packed.is_empty() && value.len() <= VALUE_BYTES_MAX {
        let mut next = || packed.split_off_first().map(|byte| usize::from(*byte));
        let head = next()?;
        if head < 32 {
            value.extend(packed.split_off(..=head)?);
            continue;
        }
        let len = 2 + head / 32 + if head / 32 == 7 { next()? } else { 0 };
        let from = value.len().checked_sub(head % 32 * 256 + next()? + 1)?;
        (from..from + len).for_each(|at| value.push(value[at]));
    }
    Some(value)
}
