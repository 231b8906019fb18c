//! The library `struct`: numbers and strings in a binary layout. The default is that of a little-endian 64-bit machine.

use super::string::append;
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::meter::COPIED_PER_STEP;
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

const INTEGER_BYTES_MAX: usize = 32;

pub(super) const FUNCTIONS: &[(&str, Native)] =
    &[("pack", pack), ("size", size), ("unpack", unpack)];

/// The rest of a format string, and the options that it has set so far.
struct Format {
    letters: std::iter::Peekable<std::vec::IntoIter<u8>>,
    is_big_endian: bool,
    alignment: usize,
}

struct Field {
    letter: u8,
    offset: usize,
    /// 0 if the data decide.
    len: usize,
}

impl Format {
    fn new(lua: &Stack<'_>) -> Result<Self> {
        let letters = lua.string(1)?.to_vec();
        lua.spend(4 + 2 * letters.len())?;
        Ok(Self { letters: letters.into_iter().peekable(), is_big_endian: false, alignment: 1 })
    }

    fn count(&mut self, default: usize) -> Result<usize> {
        let mut count = None;
        while let Some(digit) = self.letters.next_if(u8::is_ascii_digit) {
            count = Some(count.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            if count > Some(i32::MAX as usize) {
                return fail("integral size overflow");
            }
        }
        Ok(count.unwrap_or(default))
    }

    /// The next field, which begins at `offset` or at the aligned offset behind it.
    fn field(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(letter) = self.letters.next() {
            let len = match letter {
                b'c' => return Ok(Some(Field { letter, offset, len: self.count(1)? })),
                b's' => 0,
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'i' | b'I' => self.count(4)?,
                _ => {
                    self.option(letter)?;
                    continue;
                }
            };
            if len > INTEGER_BYTES_MAX {
                return fail(format!(
                    "integral size {len} is larger than limit of {INTEGER_BYTES_MAX}"
                ));
            }
            let offset = offset.next_multiple_of(len.clamp(1, self.alignment));
            return Ok(Some(Field { letter, offset, len }));
        }
        Ok(None)
    }

    fn option(&mut self, letter: u8) -> Result {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => self.alignment = self.count(8)?,
            _ => return bad_argument(1, format!("invalid format option '{}'", char::from(letter))),
        }
        if self.alignment.is_power_of_two() {
            Ok(())
        } else {
            fail(format!("alignment {} is not a power of 2", self.alignment))
        }
    }

    /// Turns little-endian bytes into the format's order, or back.
    fn order(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }
}

fn pack(lua: &mut Stack<'_>) -> Result<Return> {
    let (mut format, mut out, mut argument) = (Format::new(lua)?, Vec::new(), 1);
    while let Some(Field { letter, offset, len }) = format.field(out.len())? {
        out.resize(offset, 0);
        argument += i32::from(letter != b'x');
        let bits = match letter {
            b'c' | b's' => {
                let text = lua.string(argument)?;
                let Some(text) = text.get(..if len == 0 { text.len() } else { len }) else {
                    return bad_argument(argument, "string too short");
                };
                append(lua, &mut out, text)?;
                out.extend((letter == b's').then_some(0));
                continue;
            }
            b'x' => 0,
            b'f' => (lua.number(argument)? as f32).to_bits().into(),
            b'd' => lua.number(argument)?.to_bits(),
            _ => lua.number(argument)? as i128 as u64,
        };
        out.extend(bits.to_le_bytes());
        out.resize(offset + len, 0);
        format.order(&mut out[offset..]);
    }
    lua.result(Item::String(&out))
}

fn size(lua: &mut Stack<'_>) -> Result<Return> {
    let (mut format, mut end) = (Format::new(lua)?, 0);
    while let Some(Field { letter, offset, len }) = format.field(end)? {
        match (letter, len) {
            (b's', _) => return bad_argument(1, "option 's' has no fixed size"),
            (b'c', 0) => return bad_argument(1, "option 'c0' has no fixed size"),
            _ => end = offset + len,
        }
    }
    lua.result(Item::Number(end as f64))
}

fn unpack(lua: &mut Stack<'_>) -> Result<Return> {
    let mut format = Format::new(lua)?;
    lua.string(2)?;
    let Ok(mut end) = usize::try_from(lua.integer_or(3, 1)? - 1) else {
        return bad_argument(3, "offset must be 1 or greater");
    };
    lua.resize(2);
    while let Some(Field { letter, offset, mut len }) = format.field(end)? {
        if (letter, len) == (b'c', 0) {
            let (3.., Ok(previous)) = (lua.len(), lua.number(-1)) else {
                return fail("format 'c0' needs a previous size");
            };
            len = previous as i64 as usize;
            lua.pop(1);
        }
        let Some(rest) = lua.string(2)?.get(offset..).filter(|rest| rest.len() >= len) else {
            return bad_argument(2, "data string too short");
        };
        match letter {
            b'x' => {}
            b'c' => lua.push(Item::String(&rest[..len]))?,
            b's' => {
                let Some(zero) = memchr::memchr(0, rest) else {
                    lua.spend(rest.len() / COPIED_PER_STEP)?;
                    return fail("unfinished string in data");
                };
                lua.push(Item::String(&rest[..zero]))?;
                len = zero + 1;
            }
            _ => lua.push(Item::Number(read_number(&format, letter, &rest[..len])))?,
        }
        end = offset + len;
    }
    lua.push(Item::Number((end + 1) as f64)).map(|()| Values(lua.len() - 2))
}

fn read_number(format: &Format, letter: u8, field: &[u8]) -> f64 {
    let mut bytes = [0; INTEGER_BYTES_MAX];
    bytes[..field.len()].copy_from_slice(field);
    format.order(&mut bytes[..field.len()]);
    let bits = u64::from_le_bytes(std::array::from_fn(|at| bytes[at]));
    let unused = 64 - 8 * field.len().clamp(1, 8);
    match letter {
        b'f' => f32::from_bits(bits as u32).into(),
        b'd' => f64::from_bits(bits),
        _ if letter.is_ascii_lowercase() => ((bits << unused) as i64 >> unused) as f64,
        _ => bits as f64,
    }
}
