//! The library `bit`: operations on the lower 32 bits of numbers. Results are signed.

use crate::nan;
use crate::number::PRINT_STEPS;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("arshift", |lua| shift(lua, |bits, by| (bits as i32 >> by) as u32)),
    ("band", |lua| fold(lua, |left, right| left & right)),
    ("bnot", |lua| return_bits(lua, !bits(lua, 1)?)),
    ("bor", |lua| fold(lua, |left, right| left | right)),
    ("bswap", |lua| return_bits(lua, bits(lua, 1)?.swap_bytes())),
    ("bxor", |lua| fold(lua, |left, right| left ^ right)),
    ("lshift", |lua| shift(lua, u32::wrapping_shl)),
    ("rol", |lua| shift(lua, u32::rotate_left)),
    ("ror", |lua| shift(lua, u32::rotate_right)),
    ("rshift", |lua| shift(lua, u32::wrapping_shr)),
    ("tobit", |lua| return_bits(lua, bits(lua, 1)?)),
    ("tohex", tohex),
];

/// Reads a number argument as the lower 32 bits of the nearest integer.
fn bits(lua: &Stack<'_>, at: i32) -> Result<u32> {
    /// Adding this number rounds to an integer, and leaves that integer in the low bits of the
    /// mantissa.
    const BIAS: f64 = (3_u64 << 51) as f64;

    // Redis converts the number by adding `BIAS`. Above 2^51, that gives different bits than a cast. Hash functions in
    // scripts compute products that large, so their results depend on using the same method.
    let number = lua.number(at)?;
    if lua.rules().follows_redis_in_edge_cases {
        return Ok(nan::normalize(number + BIAS, number).to_bits() as u32);
    }
    Ok(number.round_ties_even() as i64 as u32)
}

/// Returns `bits` as a signed 32-bit number.
fn return_bits(lua: &Stack<'_>, bits: u32) -> Result<Return> {
    lua.return_one(Item::Number(f64::from(bits as i32)))
}

/// Shifts or rotates the first argument by the second, modulo 32.
fn shift(lua: &Stack<'_>, shift: fn(u32, u32) -> u32) -> Result<Return> {
    return_bits(lua, shift(bits(lua, 1)?, bits(lua, 2)? % 32))
}

/// Combines all arguments from left to right.
fn fold(lua: &Stack<'_>, combine: fn(u32, u32) -> u32) -> Result<Return> {
    let mut all = bits(lua, 1)?;
    for at in 2..=lua.len() {
        all = combine(all, bits(lua, at)?);
    }
    return_bits(lua, all)
}

/// `bit.tohex(number [, digits])`: the lowest hexadecimal digits of the number. A negative number
/// of digits asks for capital letters.
fn tohex(lua: &mut Stack<'_>) -> Result<Return> {
    const DIGITS_MAX: i64 = 8;

    let bits = bits(lua, 1)?;
    let digits = lua.integer_or(2, DIGITS_MAX)?;
    lua.spend(PRINT_STEPS)?;

    let text = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    let skipped = DIGITS_MAX - digits.abs().min(DIGITS_MAX);
    lua.return_one(Item::String(&text.as_bytes()[skipped as usize..]))
}
