//! The library `cmsgpack`: the part of `MessagePack` that Lua has values for.

use super::string::append;
use super::table::survey;
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

/// Deeper tables are packed as nil, as in Redis.
const PACK_DEPTH_MAX: usize = 16;
const UNPACK_DEPTH_MAX: usize = 200;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("pack", pack),
    ("unpack", |lua| unpack(lua, 0, 0)),
    ("unpack_limit", |lua| unpack(lua, lua.integer(2)?, lua.integer_or(3, 0)?)),
    ("unpack_one", |lua| unpack(lua, 1, lua.integer_or(2, 0)?)),
];

fn pack(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.len() == 0 {
        return bad_argument(0, "MessagePack pack needs input.");
    }
    let mut out = Vec::new();
    for at in 1..=lua.len() {
        lua.push_copy(at)?;
        pop_value(lua, &mut out, 0)?;
    }
    lua.result(Item::String(&out))
}

/// Writes a marker and the lower `len` bytes of `number`.
fn write(out: &mut Vec<u8>, marker: u8, number: u64, len: usize) {
    out.push(marker);
    out.extend_from_slice(&number.to_be_bytes()[8 - len..]);
}

/// Writes a length in 2 bytes behind `marker`, or in 4 bytes behind the next marker.
fn write_length(out: &mut Vec<u8>, marker: u8, len: u64) {
    if len < 1 << 16 { write(out, marker, len, 2) } else { write(out, marker + 1, len, 4) }
}

fn write_number(out: &mut Vec<u8>, number: f64) {
    let integer = number as i64;
    if integer as f64 != number || integer == i64::MAX {
        if f64::from(number as f32) == number {
            return write(out, 0xca, (number as f32).to_bits().into(), 4);
        }
        return write(out, 0xcb, number.to_bits(), 8);
    }
    if (-32..128).contains(&integer) {
        return out.push(integer as u8);
    }
    let (marker, bits) = if integer < 0 {
        (0xd0, 65 - integer.leading_ones())
    } else {
        (0xcc, 64 - integer.leading_zeros())
    };
    let len = bits.div_ceil(8).next_power_of_two();
    write(out, marker + len.ilog2() as u8, integer as u64, len as usize);
}

fn pop_value(lua: &mut Stack<'_>, out: &mut Vec<u8>, depth: usize) -> Result {
    lua.spend(3)?;
    match lua.item(-1) {
        Item::Boolean(value) => out.push(0xc2 + u8::from(value)),
        Item::Number(number) => write_number(out, number),
        Item::String(text) => {
            match text.len() as u64 {
                len @ ..32 => out.push(0xa0 + len as u8),
                len @ 32..256 => write(out, 0xd9, len, 1),
                len => write_length(out, 0xda, len),
            }
            append(lua, out, text)?;
        }
        Item::Table if depth < PACK_DEPTH_MAX => write_table(lua, out, depth + 1)?,
        _ => out.push(0xc0),
    }
    lua.pop(1);
    Ok(())
}

fn write_table(lua: &mut Stack<'_>, out: &mut Vec<u8>, depth: usize) -> Result {
    let (table, (count, largest)) = (lua.len(), survey(lua)?);
    let is_array = largest == Some(count);
    let (short, long) = if is_array { (0x90, 0xdc) } else { (0x80, 0xde) };
    if count < 16 {
        out.push(short + count as u8);
    } else {
        write_length(out, long, count as u64);
    }
    if is_array {
        return (1..=count).try_for_each(|index| {
            lua.push_element(table, index)?;
            pop_value(lua, out, depth)
        });
    }
    lua.push(Item::Nil)?;
    while lua.next(table)? {
        lua.push_copy(-2)?;
        pop_value(lua, out, depth)?;
        pop_value(lua, out, depth)?;
    }
    Ok(())
}

/// Returns the next offset and `limit` values; without limit and offset, all values alone.
fn unpack(lua: &mut Stack<'_>, limit: i64, offset: i64) -> Result<Return> {
    let len = lua.string(1)?.len();
    if limit < 0 || offset < 0 {
        return fail(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        ));
    }
    let mut reader = Reader { at: offset as usize };
    if reader.at > len {
        return fail(format!("Start offset {offset} greater than input length {len}."));
    }
    let takes_all = limit == 0 && offset == 0;
    lua.resize(1);
    while reader.at < len && (takes_all || i64::from(lua.len()) <= limit) {
        reader.push_value(lua, 0)?;
    }
    if !takes_all {
        lua.push(Item::Number(if reader.at == len { -1.0 } else { reader.at as f64 }))?;
        lua.insert(2);
    }
    Ok(Values(lua.len() - 1))
}

/// Reads the first argument.
struct Reader {
    at: usize,
}

impl Reader {
    fn take<'a>(&mut self, lua: &'a Stack<'_>, len: u64) -> Result<&'a [u8]> {
        lua.spend(2)?;
        let start = self.at;
        self.at += len as usize;
        lua.string(1)?.get(start..self.at).map_or_else(|| fail("Missing bytes in input."), Ok)
    }

    fn number(&mut self, lua: &Stack<'_>, len: u64) -> Result<u64> {
        Ok(self.take(lua, len)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn push_value(&mut self, lua: &mut Stack<'_>, depth: usize) -> Result {
        let marker = self.number(lua, 1)?;
        // The value of a number, or the length of anything else.
        let number = match marker {
            0x80..=0x9f => marker % 16,
            0xa0..=0xbf => marker % 32,
            0xca..=0xd3 => self.number(lua, 1 << (marker % 4))?,
            0xd9..=0xdb => self.number(lua, 1 << (marker - 0xd9))?,
            0xdc..=0xdf => self.number(lua, 2 << (marker % 2))?,
            _ => marker,
        };
        let item = match marker {
            0x80..=0x8f | 0xde | 0xdf => return self.push_table(lua, number, false, depth + 1),
            0x90..=0x9f | 0xdc | 0xdd => return self.push_table(lua, number, true, depth + 1),
            0xa0..=0xbf | 0xd9..=0xdb => Item::String(self.take(lua, number)?),
            0xc0 => Item::Nil,
            0xc2 | 0xc3 => Item::Boolean(marker == 0xc3),
            0xca => Item::Number(f32::from_bits(number as u32).into()),
            0xcb => Item::Number(f64::from_bits(number)),
            0..=0x7f | 0xcc..=0xcf => Item::Number(number as f64),
            0xd0 | 0xe0.. => Item::Number((number as i8).into()),
            0xd1 => Item::Number((number as i16).into()),
            0xd2 => Item::Number((number as i32).into()),
            0xd3 => Item::Number(number as i64 as f64),
            _ => return fail("Bad data format in input."),
        };
        lua.push(item)
    }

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
                lua.push(Item::Number(index as f64))
            } else {
                self.push_value(lua, depth)
            }?;
            self.push_value(lua, depth)?;
            lua.set(-3)?;
        }
        Ok(())
    }
}
