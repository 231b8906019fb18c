//! The commands on the bits of a string. Bit 0 is the highest of the first byte.

use std::ops::Range;

use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied};
use crate::commands::plan::{Refusal, SYNTAX, integer};
use crate::commands::strings::range;
use crate::execute::parse_integer;
use crate::reply::Reply;

/// The offset of the `word`th group of `width` bits.
pub(super) fn offset(word: &[u8], width: u8) -> Result<usize, &'static str> {
    let offset = parse_integer(word).and_then(|n| u32::try_from(n).ok()?.checked_mul(width.into()));
    Ok(offset.ok_or("ERR bit offset is not an integer or out of range")? as usize)
}

/// Bits behind the end are 0.
pub(super) fn get(bytes: &[u8], at: usize) -> bool {
    bytes.get(at / 8).is_some_and(|byte| byte & (0x80 >> (at % 8)) != 0)
}

pub(super) fn set(bytes: &mut [u8], at: usize, bit: bool) {
    bytes[at / 8] ^= u8::from(get(bytes, at) != bit) << (7 - at % 8);
}

pub(crate) fn getbit(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    Ok(Reply::count(get(call.data.get(&words[1]).unwrap_or_default(), offset(&words[2], 1)?)))
}

pub(crate) fn setbit(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let at = offset(&words[2], 1)?;
    let Some(bit @ 0..=1) = parse_integer(&words[3]) else {
        return Err("ERR bit is not an integer or out of range".into());
    };
    let value = call.data.get(&words[1]).unwrap_or_default();
    let before = get(value, at);
    // As in Redis, a bit that stays as it is disturbs no client that watches the key.
    if i64::from(before) != bit || value.len() <= at / 8 {
        call.data.edit(&words[1], at / 8 + 1, |bytes| set(bytes, at, bit == 1))?;
    }
    Ok(Reply::count(before))
}

/// The bits that `[first [last [BYTE | BIT]]]` names in `len` bytes.
fn bit_range(words: &[Bytes], len: usize) -> Result<Range<usize>, Refusal> {
    let number = |n: usize, default| words.get(n).map_or(Ok(default), |word| integer(word));
    let first = number(0, 0)?;
    let unit = match words.get(2..).unwrap_or_default() {
        [] => 8,
        [unit] if unit.eq_ignore_ascii_case(b"BYTE") => 8,
        [unit] if unit.eq_ignore_ascii_case(b"BIT") => 1,
        _ => return Err(SYNTAX.into()),
    };
    let units = range(first, number(1, -1)?, 8 * len / unit);
    Ok(units.start * unit..units.end * unit)
}

/// The index of each byte that has some of `bits`, with a mask of those.
fn masks(bits: Range<usize>) -> impl Iterator<Item = (usize, u8)> {
    (bits.start / 8..bits.end.div_ceil(8)).map(move |n| {
        let (before, behind) =
            (bits.start.saturating_sub(8 * n), (8 * n + 8).saturating_sub(bits.end));
        (n, (0xff >> before) & (0xff << behind))
    })
}

/// `BITCOUNT key [first last [BYTE | BIT]]`.
pub(crate) fn bitcount(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let is_reversed = match &words[2..] {
        [] => false,
        [first, last] | [first, last, _] => integer(last)? < integer(first)? && integer(first)? < 0,
        _ => return Err(SYNTAX.into()),
    };
    call.data.work_on(&words[1])?;
    let value = call.data.get(&words[1]).filter(|_| !is_reversed).unwrap_or_default();
    let masks = masks(bit_range(&words[2..], value.len())?);
    Ok(Reply::count(masks.map(|(n, mask)| (value[n] & mask).count_ones()).sum::<u32>()))
}

/// `BITPOS key bit [first [last [BYTE | BIT]]]`.
pub(crate) fn bitpos(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let bit @ 0..=1 = integer(&words[2])? else {
        return Err("ERR The bit argument must be 1 or 0.".into());
    };
    call.data.work_on(&words[1])?;
    let value = call.data.get(&words[1]);
    let bits = bit_range(&words[3..], value.map_or(0, <[u8]>::len))?;
    let Some(value) = value else { return Ok(Reply::Integer(-bit)) };
    // Without a last byte, zeros follow the value.
    let behind = (bit == 0 && words.len() < 5 && !bits.is_empty()).then_some(bits.end);
    let found = masks(bits).find_map(|(n, mask)| {
        let wanted = mask & if bit == 1 { value[n] } else { !value[n] };
        (wanted != 0).then(|| 8 * n + wanted.leading_zeros() as usize)
    });
    Ok(found.or(behind).map_or(Reply::Integer(-1), Reply::count))
}

/// `BITOP AND | OR | XOR | NOT destination key …`.
pub(crate) fn bitop(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let (sources, data) = (&words[3..], &mut call.data);
    let (start, combine): (u8, fn(u8, u8) -> u8) = match &*words[1].to_ascii_uppercase() {
        b"AND" => (0xff, |a, b| a & b),
        b"OR" => (0, |a, b| a | b),
        b"XOR" => (0, |a, b| a ^ b),
        b"NOT" if sources.len() == 1 => (0, |_, b| !b),
        b"NOT" => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        _ => return Err(SYNTAX.into()),
    };
    let len = sources.iter().filter_map(|key| data.get(key)).map(<[u8]>::len).max().unwrap_or(0);
    data.budget.work(len.saturating_mul(sources.len()))?;
    let mut result = vec![start; len];
    for key in sources {
        let source = data.get(key).unwrap_or_default().iter().chain(std::iter::repeat(&0));
        result.iter_mut().zip(source).for_each(|(byte, other)| *byte = combine(*byte, *other));
    }
    if len == 0 {
        data.remove(&words[2]);
    } else {
        data.put(&words[2], &result, None)?;
    }
    Ok(Reply::count(len))
}
