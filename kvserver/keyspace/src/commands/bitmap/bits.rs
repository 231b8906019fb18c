//! The commands that read, write, count, find and combine the bits of strings.

use std::ops::Range;

use crate::commands::prelude::*;
use crate::commands::string::range::{clamp_range, is_reversed};

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "getbit",
        summary: "Returns one bit",
        since: "2.2.0",
        group: Group::Bitmap,
        arity: Exactly(3),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: getbit,
        ..DEFAULTS
    },
    DataCommand {
        name: "setbit",
        summary: "Sets one bit",
        since: "2.2.0",
        group: Group::Bitmap,
        arity: Exactly(4),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        handler: setbit,
        ..DEFAULTS
    },
    DataCommand {
        name: "bitcount",
        summary: "Counts the bits that are 1",
        since: "2.6.0",
        group: Group::Bitmap,
        arity: AtLeast(2),
        flags: &[ReadOnly],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: bitcount,
        ..DEFAULTS
    },
    DataCommand {
        name: "bitpos",
        summary: "Finds the first bit that is 1, or 0",
        since: "2.8.7",
        group: Group::Bitmap,
        arity: AtLeast(3),
        flags: &[ReadOnly],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: bitpos,
        ..DEFAULTS
    },
    DataCommand {
        name: "bitop",
        summary: "Combines values bit by bit",
        since: "2.6.0",
        group: Group::Bitmap,
        arity: AtLeast(4),
        flags: &[Write, DenyOom],
        keys: Keys::Range { first: 2, last: None, step: 1 },
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        handler: bitop,
        ..DEFAULTS
    },
];

/// `GETBIT key offset`
fn getbit(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let offset = parse_offset(args.take()?, 1)?;
    Ok(Reply::integer(bit_at(context.data.get_or_empty(key)?, offset)))
}

/// `SETBIT key offset bit`
fn setbit(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let offset = parse_offset(args.take()?, 1)?;
    let bit = match parse_integer(args.take()?) {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(CommandError::new("bit is not an integer or out of range")),
    };

    let value = context.data.get_or_empty(key)?;
    let previous = bit_at(value, offset);
    let len_needed = offset / 8 + 1;
    // Skip the write if it would change nothing. As in Redis, such a call must not abort a transaction that watches the
    // key.
    if previous != bit || value.len() < len_needed {
        context.data.edit(key, len_needed, |value| set_bit(value, offset, bit))?;
        context.data.notify(EventClass::STRING, "setbit", key);
    }
    Ok(Reply::integer(previous))
}

/// `BITCOUNT key [first last [BYTE | BIT]]`
fn bitcount(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let is_empty_range = match args.rest() {
        [] => false,
        [first, last] | [first, last, _] => is_reversed(integer(first)?, integer(last)?),
        _ => return Err(CommandError::Syntax),
    };

    let value_len = context.data.get_or_empty(key)?.len();
    let bits = parse_bit_range(args.rest(), if is_empty_range { 0 } else { value_len });
    let bits = charge_search(&mut context.data, value_len, bits)?;

    let value = context.data.get_or_empty(key)?;
    Ok(Reply::integer(count_ones(value, bits)))
}

/// `BITPOS key bit [first [last [BYTE | BIT]]]`
fn bitpos(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    const NOT_FOUND: Reply = Reply::Integer(-1);

    let key = args.take()?;
    let seeks_one = match args.take_integer()? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::new("The bit argument must be 1 or 0.")),
    };
    let value_len = context.data.get_or_empty(key)?.len();
    let bits = parse_bit_range(args.rest(), value_len);
    let bits = charge_search(&mut context.data, value_len, bits)?;

    // A missing key counts as an endless string of zeros.
    let Some(value) = context.data.get(key)? else {
        return Ok(if seeks_one { NOT_FOUND } else { Reply::Integer(0) });
    };
    let found = find_bit(value, bits.clone(), seeks_one);

    // If the client names no last position, the value counts as followed by zeros.
    let has_last = args.rest().len() >= 2;
    Ok(match found {
        Some(position) => Reply::integer(position),
        None if !seeks_one && !has_last && !bits.is_empty() => Reply::integer(bits.end),
        None => NOT_FOUND,
    })
}

/// `BITOP AND | OR | XOR | NOT destination key [key …]`
fn bitop(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let operator = args.take()?.to_ascii_uppercase();
    let destination = args.take()?;
    let sources = args.rest();
    let (initial, combine): (u8, Combine) = match operator.as_slice() {
        b"AND" => (0xff, |result, source| combine_bytes(result, source, |old, new| old & new)),
        b"OR" => (0, |result, source| combine_bytes(result, source, |old, new| old | new)),
        b"XOR" => (0, |result, source| combine_bytes(result, source, |old, new| old ^ new)),
        b"NOT" if sources.len() == 1 => {
            (0, |result, source| combine_bytes(result, source, |_, new| !new))
        }
        b"NOT" => {
            return Err(CommandError::new("BITOP NOT must be called with a single source key."));
        }
        _ => return Err(CommandError::Syntax),
    };

    // The result is as long as the longest source. Shorter sources are padded with zeros.
    let data = &mut context.data;
    let mut len = 0;
    for key in sources {
        len = len.max(data.get_or_empty(key)?.len());
    }
    data.budget.charge(Work::CombineBits { len: len.saturating_mul(sources.len()) })?;
    let mut result = vec![initial; len];
    for key in sources {
        combine(&mut result, data.get_or_empty(key)?);
    }

    if result.is_empty() {
        data.delete(destination);
    } else {
        data.put(destination, &result, None)?;
        data.notify(EventClass::STRING, "set", destination);
    }
    Ok(Reply::integer(len))
}

/// Combines the result of `BITOP` so far with one more source.
type Combine = fn(&mut [u8], &[u8]);

/// Combines each byte of `result` with that of `source`, which counts as padded with zeros.
fn combine_bytes(result: &mut [u8], source: &[u8], operator: impl Fn(u8, u8) -> u8) {
    let (overlapping, padded) = result.split_at_mut(source.len());
    for (old, new) in overlapping.iter_mut().zip(source) {
        *old = operator(*old, *new);
    }
    for old in padded {
        *old = operator(*old, 0);
    }
}

/// Parses an offset that counts in units of `unit_bits`, and returns it in bits.
pub(super) fn parse_offset(argument: &[u8], unit_bits: u8) -> CommandResult<usize> {
    let units = parse_integer(argument).and_then(|units| u32::try_from(units).ok());
    match units.and_then(|units| units.checked_mul(unit_bits.into())) {
        Some(bits) => Ok(bits as usize),
        None => Err(CommandError::new("bit offset is not an integer or out of range")),
    }
}

/// Parses `[first [last [BYTE | BIT]]]` as a range of bits in a value of `len` bytes.
fn parse_bit_range(arguments: &[Bytes], len: usize) -> CommandResult<Range<usize>> {
    let first = arguments.first().map_or(Ok(0), |first| integer(first))?;
    let unit_bits = match arguments.get(2..).unwrap_or_default() {
        [] => 8,
        [unit] if unit.eq_ignore_ascii_case(b"BYTE") => 8,
        [unit] if unit.eq_ignore_ascii_case(b"BIT") => 1,
        _ => return Err(CommandError::Syntax),
    };
    let last = arguments.get(1).map_or(Ok(-1), |last| integer(last))?;

    let units = clamp_range(first, last, 8 * len / unit_bits);
    Ok(units.start * unit_bits..units.end * unit_bits)
}

/// Charges the work budget for searching the range `bits` in a value of `value_len` bytes, and returns `bits`.
///
/// The charge is made even if `bits` is a parse error. Feature level 1 charges for the whole value in that case too,
/// and the costs of a released level must not change.
fn charge_search(
    data: &mut Database<'_>,
    value_len: usize,
    bits: CommandResult<Range<usize>>,
) -> CommandResult<Range<usize>> {
    let range_len = bits.as_ref().map_or(0, |bits| bits.len() / 8);
    data.budget.charge(Work::SearchBits { value_len, range_len })?;
    bits
}

/// Splits the bit range `bits` into three parts: the bits before the first byte boundary, the whole bytes in the middle
/// (as byte offsets), and the remaining bits at the end.
fn split_at_bytes(bits: Range<usize>) -> (Range<usize>, Range<usize>, Range<usize>) {
    let start = bits.start.next_multiple_of(8).min(bits.end);
    let end = (bits.end / 8 * 8).max(start);
    (bits.start..start, start / 8..end / 8, end..bits.end)
}

/// How many of `bits` are 1.
fn count_ones(value: &[u8], bits: Range<usize>) -> usize {
    let (before, bytes, after) = split_at_bytes(bits);
    let (words, rest) = value[bytes].as_chunks();

    let in_words: usize =
        words.iter().map(|word| u64::from_ne_bytes(*word).count_ones() as usize).sum();
    let in_rest: u32 = rest.iter().map(|byte| byte.count_ones()).sum();
    let at_ends = before.chain(after).filter(|offset| bit_at(value, *offset)).count();
    in_words + in_rest as usize + at_ends
}

/// The offset of the first of `bits` that is `wanted`.
fn find_bit(value: &[u8], bits: Range<usize>, wanted: bool) -> Option<usize> {
    let (before, bytes, after) = split_at_bytes(bits);
    let without_bit = if wanted { 0 } else { u8::MAX };
    let skipped = value[bytes.clone()].iter().take_while(|byte| **byte == without_bit).count();

    let from_first_hit = before.end + 8 * skipped..after.end;
    before.chain(from_first_hit).find(|offset| bit_at(value, *offset) == wanted)
}

/// The bit at `offset`. Bits after the end of the value are 0.
pub(super) fn bit_at(value: &[u8], offset: usize) -> bool {
    value.get(offset / 8).is_some_and(|byte| byte & mask_of(offset) != 0)
}

/// Sets the bit at `offset`, which must lie within the value.
pub(super) fn set_bit(value: &mut [u8], offset: usize, bit: bool) {
    if bit {
        value[offset / 8] |= mask_of(offset);
    } else {
        value[offset / 8] &= !mask_of(offset);
    }
}

/// The mask that selects the bit at `offset` in its byte.
fn mask_of(offset: usize) -> u8 {
    0x80 >> (offset % 8)
}
