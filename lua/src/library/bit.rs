//! The library `bit`: operations on the lower 32 bits of numbers. Results are signed.

use crate::number::PRINT_STEPS;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("arshift", |lua| shift(lua, |bits, by| (bits as i32 >> by) as u32)),
    ("band", |lua| fold(lua, |left, right| left & right)),
    ("bnot", |lua| result(lua, !bits(lua, 1)?)),
    ("bor", |lua| fold(lua, |left, right| left | right)),
    ("bswap", |lua| result(lua, bits(lua, 1)?.swap_bytes())),
    ("bxor", |lua| fold(lua, |left, right| left ^ right)),
    ("lshift", |lua| shift(lua, u32::wrapping_shl)),
    ("rol", |lua| shift(lua, u32::rotate_left)),
    ("ror", |lua| shift(lua, u32::rotate_right)),
    ("rshift", |lua| shift(lua, u32::wrapping_shr)),
    ("tobit", |lua| result(lua, bits(lua, 1)?)),
    ("tohex", tohex),
];

fn bits(lua: &Stack<'_>, at: i32) -> Result<u32> {
    Ok(lua.number(at)?.round_ties_even() as i64 as u32)
}

fn result(lua: &Stack<'_>, bits: u32) -> Result<Return> {
    lua.result(Item::Number(f64::from(bits as i32)))
}

fn shift(lua: &Stack<'_>, shift: fn(u32, u32) -> u32) -> Result<Return> {
    result(lua, shift(bits(lua, 1)?, bits(lua, 2)? % 32))
}

fn fold(lua: &Stack<'_>, combine: fn(u32, u32) -> u32) -> Result<Return> {
    let mut all = bits(lua, 1)?;
    for at in 2..=lua.len() {
        all = combine(all, bits(lua, at)?);
    }
    result(lua, all)
}

/// A negative number of digits asks for capital letters.
fn tohex(lua: &mut Stack<'_>) -> Result<Return> {
    let (bits, digits) = (bits(lua, 1)?, lua.integer_or(2, 8)?);
    lua.spend(PRINT_STEPS)?;
    let text = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    lua.result(Item::String(&text.as_bytes()[8 - digits.abs().min(8) as usize..]))
}
