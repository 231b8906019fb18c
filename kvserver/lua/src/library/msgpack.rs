//! The library `cmsgpack`: the types of `MessagePack` that Lua has values for.
//!
//! An encoded value begins with a *marker* byte that gives its type. The `FIX` markers also hold a
//! small value or length in their lower bits. All other numbers follow their marker, big-endian.

use super::string::append;
use super::table::summarize_keys;
use crate::nan;
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

/// Tables that are nested more deeply are packed as nil, as in Redis.
const PACK_DEPTH_MAX: usize = 16;

/// Input that is nested more deeply is an error.
const UNPACK_DEPTH_MAX: usize = 200;

const PACK_VALUE_STEPS: usize = 3;
const READ_STEPS: usize = 2;

// The marker bytes. In a series such as `UINT_8..=UINT_64`, each marker stands for a number twice as wide as the
// previous one.
const POSITIVE_FIXINT_LAST: u8 = 0x7f;
const FIXMAP: u8 = 0x80;
const FIXARRAY: u8 = 0x90;
const FIXSTR: u8 = 0xa0;
const NIL: u8 = 0xc0;
const FALSE: u8 = 0xc2;
const TRUE: u8 = 0xc3;
const FLOAT_32: u8 = 0xca;
const FLOAT_64: u8 = 0xcb;
const UINT_8: u8 = 0xcc;
const UINT_16: u8 = 0xcd;
const UINT_32: u8 = 0xce;
const UINT_64: u8 = 0xcf;
const INT_8: u8 = 0xd0;
const INT_16: u8 = 0xd1;
const INT_32: u8 = 0xd2;
const INT_64: u8 = 0xd3;
const STR_8: u8 = 0xd9;
const STR_16: u8 = 0xda;
const STR_32: u8 = 0xdb;
const ARRAY_16: u8 = 0xdc;
const ARRAY_32: u8 = 0xdd;
const MAP_16: u8 = 0xde;
const MAP_32: u8 = 0xdf;
const NEGATIVE_FIXINT: u8 = 0xe0;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("pack", pack),
    ("unpack", |lua| unpack(lua, 0, 0)),
    ("unpack_limit", |lua| unpack(lua, lua.integer(2)?, lua.integer_or(3, 0)?)),
    ("unpack_one", |lua| unpack(lua, 1, lua.integer_or(2, 0)?)),
];

/// `cmsgpack.pack(...)`: encodes all arguments into one string.
fn pack(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.len() == 0 {
        return bad_argument(0, "MessagePack pack needs input.");
    }

    let mut out = Vec::new();
    for at in 1..=lua.len() {
        lua.push_copy(at)?;
        pop_value(lua, &mut out, 0)?;
    }
    lua.return_one(Item::String(&out))
}

/// Writes `marker` and the lower `len` bytes of `number`.
fn write(out: &mut Vec<u8>, marker: u8, number: u64, len: usize) {
    out.push(marker);
    out.extend_from_slice(&number.to_be_bytes()[8 - len..]);
}

/// Writes a marker followed by the length `len`. If the length fits into 16 bits, the marker is `marker_16`. Otherwise
/// it is `marker_16 + 1`, and the length has 32 bits.
fn write_length(out: &mut Vec<u8>, marker_16: u8, len: u64) {
    if len < 1 << 16 { write(out, marker_16, len, 2) } else { write(out, marker_16 + 1, len, 4) }
}

/// Writes a number in the shortest form that keeps its value.
fn write_number(out: &mut Vec<u8>, number: f64) {
    // The cast saturates, so `i64::MAX` means that the number is too large.
    let integer = number as i64;
    if integer as f64 == number && integer != i64::MAX {
        write_integer(out, integer);
    } else if f64::from(number as f32) == number {
        write(out, FLOAT_32, (number as f32).to_bits().into(), 4);
    } else {
        write(out, FLOAT_64, number.to_bits(), 8);
    }
}

fn write_integer(out: &mut Vec<u8>, integer: i64) {
    // A fixint is its own marker.
    if (-32..128).contains(&integer) {
        return out.push(integer as u8);
    }

    // A negative integer needs one more bit for its sign.
    let (marker_8, bits) = if integer < 0 {
        (INT_8, i64::BITS - integer.leading_ones() + 1)
    } else {
        (UINT_8, integer.cast_unsigned().bit_width())
    };
    let len = bits.div_ceil(8).next_power_of_two();
    write(out, marker_8 + len.ilog2() as u8, integer as u64, len as usize);
}

/// Pops and encodes the top value, which lies inside `depth` tables.
fn pop_value(lua: &mut Stack<'_>, out: &mut Vec<u8>, depth: usize) -> Result {
    lua.spend(PACK_VALUE_STEPS)?;
    match lua.item(-1) {
        Item::Boolean(value) => out.push(if value { TRUE } else { FALSE }),
        Item::Number(number) => write_number(out, number),
        Item::String(text) => {
            match text.len() as u64 {
                len @ ..32 => out.push(FIXSTR + len as u8),
                len @ 32..256 => write(out, STR_8, len, 1),
                len => write_length(out, STR_16, len),
            }
            append(lua, out, text)?;
        }
        Item::Table if depth < PACK_DEPTH_MAX => write_table(lua, out, depth + 1)?,
        _ => out.push(NIL),
    }
    lua.pop(1);
    Ok(())
}

/// Encodes the table on top of the stack: as an array if its keys are exactly 1 to n, and otherwise
/// as a map.
fn write_table(lua: &mut Stack<'_>, out: &mut Vec<u8>, depth: usize) -> Result {
    let table = lua.len();
    let keys = summarize_keys(lua)?;
    let is_array = keys.largest_index == Some(keys.count);

    let (fix_marker, marker_16) = if is_array { (FIXARRAY, ARRAY_16) } else { (FIXMAP, MAP_16) };
    if keys.count < 16 {
        out.push(fix_marker + keys.count as u8);
    } else {
        write_length(out, marker_16, keys.count as u64);
    }

    if is_array {
        for index in 1..=keys.count {
            lua.push_element(table, index)?;
            pop_value(lua, out, depth)?;
        }
    } else {
        lua.push(Item::Nil)?;
        while lua.next(table)? {
            // Encode a copy of the key, and then the value.
            lua.push_copy(-2)?;
            pop_value(lua, out, depth)?;
            pop_value(lua, out, depth)?;
        }
    }
    Ok(())
}

/// Decodes the first argument from `offset` on.
///
/// Returns the offset of the remaining input (-1 if there is none), followed by up to `limit`
/// values. If `limit` and `offset` are both 0, returns all values and no offset.
fn unpack(lua: &mut Stack<'_>, limit: i64, offset: i64) -> Result<Return> {
    let len = lua.string(1)?.len();
    if limit < 0 || offset < 0 {
        return fail(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        ));
    }
    let mut decoder = Decoder { at: offset as usize };
    if decoder.at > len {
        return fail(format!("Start offset {offset} greater than input length {len}."));
    }

    // The stack holds the input, followed by the values decoded so far.
    let takes_all = limit == 0 && offset == 0;
    lua.resize(1);
    while decoder.at < len && (takes_all || i64::from(lua.len() - 1) < limit) {
        decoder.push_value(lua, 0)?;
    }

    if !takes_all {
        let next_offset = if decoder.at == len { -1.0 } else { decoder.at as f64 };
        lua.push(Item::Number(next_offset))?;
        lua.insert(2);
    }
    Ok(Values(lua.len() - 1))
}

/// A position in the input, which is the first argument on the stack.
struct Decoder {
    at: usize,
}

impl Decoder {
    /// Reads the next `len` bytes.
    fn take<'a>(&mut self, lua: &'a Stack<'_>, len: u64) -> Result<&'a [u8]> {
        lua.spend(READ_STEPS)?;
        let start = self.at;
        self.at += len as usize;
        lua.string(1)?.get(start..self.at).map_or_else(|| fail("Missing bytes in input."), Ok)
    }

    /// Reads an unsigned big-endian number of `len` bytes.
    fn number(&mut self, lua: &Stack<'_>, len: u64) -> Result<u64> {
        let bytes = self.take(lua, len)?;
        Ok(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads the number that belongs to `marker`: the bits of a numeric value, or the length of a
    /// string, an array or a map.
    fn payload(&mut self, lua: &Stack<'_>, marker: u8) -> Result<u64> {
        match marker {
            FIXMAP..FIXARRAY => Ok((marker - FIXMAP).into()),
            FIXARRAY..FIXSTR => Ok((marker - FIXARRAY).into()),
            FIXSTR..NIL => Ok((marker - FIXSTR).into()),
            UINT_8 | INT_8 | STR_8 => self.number(lua, 1),
            UINT_16 | INT_16 | STR_16 | ARRAY_16 | MAP_16 => self.number(lua, 2),
            UINT_32 | INT_32 | STR_32 | ARRAY_32 | MAP_32 | FLOAT_32 => self.number(lua, 4),
            UINT_64 | INT_64 | FLOAT_64 => self.number(lua, 8),
            _ => Ok(marker.into()),
        }
    }

    /// Decodes and pushes the next value, which lies inside `depth` tables.
    fn push_value(&mut self, lua: &mut Stack<'_>, depth: usize) -> Result {
        let marker = self.take(lua, 1)?[0];
        let payload = self.payload(lua, marker)?;

        let item = match marker {
            FIXMAP..FIXARRAY | MAP_16 | MAP_32 => {
                return self.push_table(lua, payload, false, depth + 1);
            }
            FIXARRAY..FIXSTR | ARRAY_16 | ARRAY_32 => {
                return self.push_table(lua, payload, true, depth + 1);
            }
            FIXSTR..NIL | STR_8..=STR_32 => Item::String(self.take(lua, payload)?),
            NIL => Item::Nil,
            FALSE | TRUE => Item::Boolean(marker == TRUE),
            FLOAT_32 => Item::Number(nan::widen(f32::from_bits(payload as u32))),
            FLOAT_64 => Item::Number(f64::from_bits(payload)),
            0..=POSITIVE_FIXINT_LAST | UINT_8..=UINT_64 => Item::Number(payload as f64),
            INT_8 | NEGATIVE_FIXINT.. => Item::Number((payload as i8).into()),
            INT_16 => Item::Number((payload as i16).into()),
            INT_32 => Item::Number((payload as i32).into()),
            INT_64 => Item::Number(payload as i64 as f64),
            _ => return fail("Bad data format in input."),
        };
        lua.push(item)
    }

    /// Decodes `len` elements of an array, or `len` pairs of a map, and pushes them as a table.
    fn push_table(
        &mut self,
        lua: &mut Stack<'_>,
        len: u64,
        is_array: bool,
        depth: usize,
    ) -> Result {
        if depth > UNPACK_DEPTH_MAX {
            return fail("Input is nested too deeply.");
        }

        lua.push(Item::Table)?;
        for index in 1..=len {
            if is_array {
                lua.push(Item::Number(index as f64))?;
            } else {
                self.push_value(lua, depth)?;
            }
            self.push_value(lua, depth)?;
            lua.set(-3)?;
        }
        Ok(())
    }
}
