//! The library `math`. Functions whose last bit differs between C libraries come from the crate `libm`.

use super::base::scans;
use crate::context::Settings;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("abs", scans),
    ("acos", |lua| unary(lua, libm::acos)),
    ("asin", |lua| unary(lua, libm::asin)),
    ("atan", |lua| unary(lua, libm::atan)),
    ("atan2", |lua| binary(lua, libm::atan2)),
    ("ceil", scans),
    ("cos", |lua| unary(lua, libm::cos)),
    ("cosh", |lua| unary(lua, libm::cosh)),
    ("deg", scans),
    ("exp", |lua| unary(lua, libm::exp)),
    ("floor", scans),
    ("fmod", |lua| binary(lua, libm::fmod)),
    ("frexp", scans),
    ("ldexp", scans),
    ("log", |lua| unary(lua, libm::log)),
    ("log10", |lua| unary(lua, libm::log10)),
    ("max", scans),
    ("min", scans),
    ("mod", |lua| binary(lua, libm::fmod)),
    ("modf", scans),
    ("pow", |lua| binary(lua, libm::pow)),
    ("rad", scans),
    ("random", random),
    ("randomseed", randomseed),
    ("sin", |lua| unary(lua, libm::sin)),
    ("sinh", |lua| unary(lua, libm::sinh)),
    ("sqrt", scans),
    ("tan", |lua| unary(lua, libm::tan)),
    ("tanh", |lua| unary(lua, libm::tanh)),
];

fn unary(lua: &Stack<'_>, function: fn(f64) -> f64) -> Result<Return> {
    lua.result(Item::Number(function(lua.number(1)?)))
}

fn binary(lua: &Stack<'_>, function: fn(f64, f64) -> f64) -> Result<Return> {
    lua.result(Item::Number(function(lua.number(1)?, lua.number(2)?)))
}

/// POSIX's `lrand48`, so that a script which sets a seed gets the numbers that it gets from Redis.
fn random(lua: &mut Stack<'_>) -> Result<Return> {
    let settings = lua.settings().get();
    let random = settings.random.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48);
    lua.settings().set(Settings { random, ..settings });
    let fraction = f64::from((random >> 17) as i32 % i32::MAX) / f64::from(i32::MAX);
    let (low, high) = match lua.len() {
        0 => return lua.result(Item::Number(fraction)),
        1 => (1, lua.integer(1)?),
        2 => (lua.integer(1)?, lua.integer(2)?),
        _ => return fail("wrong number of arguments"),
    };
    if low > high {
        return bad_argument(lua.len(), "interval is empty");
    }
    lua.result(Item::Number((fraction * (high - low + 1) as f64).floor() + low as f64))
}

fn randomseed(lua: &mut Stack<'_>) -> Result<Return> {
    let random = u64::from(lua.number(1)? as i64 as u32) << 16 | 0x330e;
    lua.settings().update(|settings| Settings { random, ..settings });
    Ok(Return::Values(0))
}
