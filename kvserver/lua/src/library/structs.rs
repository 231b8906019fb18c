//! The library `struct`: packs numbers and strings into a binary layout, and unpacks them.
//!
//! A format string describes the layout. The defaults are those of a little-endian 64-bit machine.
//!
//! | letter | field or option |
//! |---|---|
//! | `b`, `h`, `l` | a signed integer of 1, 2 or 8 bytes; the capital letter is unsigned |
//! | `iN`, `IN` | a signed or unsigned integer of N bytes, by default 4 |
//! | `T` | an unsigned integer of 8 bytes |
//! | `f`, `d` | a floating-point number of 4 or 8 bytes |
//! | `cN` | a string of N bytes, by default 1; for `c0` the data give the length |
//! | `s` | a string that ends with a zero byte |
//! | `x` | a byte of padding |
//! | `<`, `>` | the following fields are little-endian or big-endian |
//! | `!N` | the following numbers are aligned to their size, but at most to N bytes, by default 8 |

use super::string::append;
use crate::nan;
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::meter::BYTES_COPIED_PER_STEP;
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

/// The widest integer field. Only its lowest 8 bytes carry a value.
const INTEGER_BYTES_MAX: usize = 32;

pub(super) const FUNCTIONS: &[(&str, Native)] =
    &[("pack", pack), ("size", size), ("unpack", unpack)];

/// The unread part of a format string, and the options that the part before it has set.
struct Format {
    letters: std::iter::Peekable<std::vec::IntoIter<u8>>,
    is_big_endian: bool,
    alignment: usize,
}

/// One field of the layout.
struct Field {
    letter: u8,
    offset: usize,
    /// The length in bytes; 0 for a string whose length depends on the data.
    len: usize,
}

impl Format {
    /// Takes the format string from the first argument.
    fn new(lua: &Stack<'_>) -> Result<Self> {
        const BASE_STEPS: usize = 4;
        const STEPS_PER_LETTER: usize = 2;

        let letters = lua.string(1)?.to_vec();
        lua.spend(BASE_STEPS + STEPS_PER_LETTER * letters.len())?;
        Ok(Self { letters: letters.into_iter().peekable(), is_big_endian: false, alignment: 1 })
    }

    /// Reads the decimal number that follows a letter, or returns `default` if none follows.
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

    /// Reads the next field and the options before it. The field begins at `offset`, or at the next
    /// offset that is aligned for it.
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

    /// Applies a letter that sets an option.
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

    /// Converts between little-endian and the format's byte order.
    fn order(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }
}

/// `struct.pack(format, ...)`.
fn pack(lua: &mut Stack<'_>) -> Result<Return> {
    let mut format = Format::new(lua)?;
    let mut out = Vec::new();
    let mut argument = 1;
    while let Some(Field { letter, offset, len }) = format.field(out.len())? {
        out.resize(offset, 0);
        if letter != b'x' {
            argument += 1;
        }

        let bits = match letter {
            b'c' | b's' => {
                let text = lua.string(argument)?;
                let len = if len == 0 { text.len() } else { len };
                let Some(text) = text.get(..len) else {
                    return bad_argument(argument, "string too short");
                };
                append(lua, &mut out, text)?;
                if letter == b's' {
                    out.push(0);
                }
                continue;
            }
            b'x' => 0,
            b'f' => nan::narrow(lua.number(argument)?).to_bits().into(),
            b'd' => lua.number(argument)?.to_bits(),
            _ => lua.number(argument)? as i128 as u64,
        };

        // Write 8 bytes, and then truncate or pad them to the field's length.
        out.extend(bits.to_le_bytes());
        out.resize(offset + len, 0);
        format.order(&mut out[offset..]);
    }
    lua.return_one(Item::String(&out))
}

/// `struct.size(format)`.
fn size(lua: &mut Stack<'_>) -> Result<Return> {
    let mut format = Format::new(lua)?;
    let mut end = 0;
    while let Some(Field { letter, offset, len }) = format.field(end)? {
        match (letter, len) {
            (b's', _) => return bad_argument(1, "option 's' has no fixed size"),
            (b'c', 0) => return bad_argument(1, "option 'c0' has no fixed size"),
            _ => end = offset + len,
        }
    }
    lua.return_one(Item::Number(end as f64))
}

/// `struct.unpack(format, data [, position])`: returns the value of each field, followed by the
/// position after the last field.
fn unpack(lua: &mut Stack<'_>) -> Result<Return> {
    let mut format = Format::new(lua)?;
    lua.string(2)?;
    let Ok(mut end) = usize::try_from(lua.integer_or(3, 1)? - 1) else {
        return bad_argument(3, "offset must be 1 or greater");
    };

    lua.resize(2);
    while let Some(Field { letter, offset, mut len }) = format.field(end)? {
        if letter == b'c' && len == 0 {
            len = pop_length(lua)?;
        }
        let Some(rest) = lua.string(2)?.get(offset..).filter(|rest| rest.len() >= len) else {
            return bad_argument(2, "data string too short");
        };

        match letter {
            b'x' => {}
            b'c' => lua.push(Item::String(&rest[..len]))?,
            b's' => {
                let Some(zero) = memchr::memchr(0, rest) else {
                    lua.spend(rest.len() / BYTES_COPIED_PER_STEP)?;
                    return fail("unfinished string in data");
                };
                lua.push(Item::String(&rest[..zero]))?;
                len = zero + 1;
            }
            _ => lua.push(Item::Number(read_number(&format, letter, &rest[..len])))?,
        }
        end = offset + len;
    }

    lua.push(Item::Number((end + 1) as f64))?;
    Ok(Values(lua.len() - 2))
}

/// Pops the length of a `c0` field, which is the value that the previous field has unpacked. Fails if there is no such
/// value: the bottom two values on the stack are the arguments of [`unpack`].
fn pop_length(lua: &mut Stack<'_>) -> Result<usize> {
    match lua.number(-1) {
        Ok(len) if lua.len() > 2 => {
            lua.pop(1);
            Ok(len as i64 as usize)
        }
        _ => fail("format 'c0' needs a previous size"),
    }
}

/// Decodes the bytes of a numeric field.
fn read_number(format: &Format, letter: u8, field: &[u8]) -> f64 {
    let mut bytes = [0; INTEGER_BYTES_MAX];
    bytes[..field.len()].copy_from_slice(field);
    format.order(&mut bytes[..field.len()]);
    let bits = u64::from_le_bytes(std::array::from_fn(|at| bytes[at]));

    match letter {
        b'f' => nan::widen(f32::from_bits(bits as u32)),
        b'd' => f64::from_bits(bits),
        _ if letter.is_ascii_lowercase() => {
            // Shifting up and down again extends the sign.
            let unused_bits = 64 - 8 * field.len().clamp(1, 8);
            ((bits << unused_bits) as i64 >> unused_bits) as f64
        }
        _ => bits as f64,
    }
}
