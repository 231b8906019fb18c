//! The library `math`.
//!
//! Some functions, such as `sin` and `pow`, give slightly different results in different C libraries. They are replaced
//! with the deterministic versions in `power.rs` and `elementary.rs`. Most others are Lua's built-in functions. Their
//! wrappers only charge steps for converting string arguments to numbers.

use super::base::charge_scan;
use crate::context::Settings;
use crate::dialect::Numbers;
use crate::elementary;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

// The linear congruential generator of POSIX's `lrand48`. Redis uses it too, so a script that sets
// a seed gets the same numbers from both.
const RANDOM_MULTIPLIER: u64 = 0x5_deec_e66d;
const RANDOM_INCREMENT: u64 = 11;
const RANDOM_MODULUS: u64 = 1 << 48;

/// `srand48` sets the lower 16 bits of the state to this value, and the upper 32 to the seed.
const RANDOM_SEED_LOW_BITS: u64 = 0x330e;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("abs", charge_scan),
    ("acos", |lua| unary(lua, elementary::acos)),
    ("asin", |lua| unary(lua, elementary::asin)),
    ("atan", |lua| unary(lua, elementary::atan)),
    ("atan2", |lua| binary(lua, elementary::atan2)),
    ("ceil", charge_scan),
    ("cos", |lua| unary(lua, elementary::cos)),
    ("cosh", |lua| unary(lua, elementary::cosh)),
    ("deg", charge_scan),
    ("exp", |lua| unary(lua, charge_power(lua).exp)),
    ("floor", charge_scan),
    ("fmod", |lua| binary(lua, elementary::fmod)),
    ("frexp", charge_scan),
    ("ldexp", charge_scan),
    ("log", |lua| unary(lua, charge_power(lua).log)),
    ("log10", |lua| unary(lua, charge_power(lua).log10)),
    ("max", charge_scan),
    ("min", charge_scan),
    ("mod", |lua| binary(lua, elementary::fmod)),
    ("modf", charge_scan),
    ("pow", |lua| binary(lua, charge_power(lua).pow)),
    ("rad", charge_scan),
    ("random", random),
    ("randomseed", randomseed),
    ("sin", |lua| unary(lua, elementary::sin)),
    ("sinh", |lua| unary(lua, elementary::sinh)),
    ("sqrt", charge_scan),
    ("tan", |lua| unary(lua, elementary::tan)),
    ("tanh", |lua| unary(lua, elementary::tanh)),
];

/// Charges for one call of `pow`, `exp`, `log` or `log10`, and returns the dialect's implementations of these
/// functions. If the charge exceeds the step limit, the `Meter` remembers that, and the next charge fails.
fn charge_power(lua: &Stack<'_>) -> &'static Numbers {
    let _ = lua.spend(lua.rules().costs.power_function);
    &lua.rules().numbers
}

fn unary(lua: &Stack<'_>, function: fn(f64) -> f64) -> Result<Return> {
    lua.return_one(Item::Number(function(lua.number(1)?)))
}

fn binary(lua: &Stack<'_>, function: fn(f64, f64) -> f64) -> Result<Return> {
    lua.return_one(Item::Number(function(lua.number(1)?, lua.number(2)?)))
}

/// Advances the generator, and returns a number that is at least 0 and less than 1.
fn next_fraction(lua: &Stack<'_>) -> f64 {
    let settings = lua.settings().get();
    let product = settings.random.wrapping_mul(RANDOM_MULTIPLIER);
    let random = product.wrapping_add(RANDOM_INCREMENT) % RANDOM_MODULUS;
    lua.settings().set(Settings { random, ..settings });

    let upper_31_bits = (random >> 17) as i32;
    f64::from(upper_31_bits % i32::MAX) / f64::from(i32::MAX)
}

/// `math.random([[low,] high])`.
fn random(lua: &mut Stack<'_>) -> Result<Return> {
    let fraction = next_fraction(lua);
    // Bounds are clamped to 53 bits, so that ranges beyond 32 bits work too. The first dialect
    // clamps them to 32 bits.
    let bound_max = if lua.rules().follows_redis_in_edge_cases { 1 << 53 } else { i32::MAX.into() };
    let bound = |at| lua.number(at).map(|bound| (bound as i64).clamp(-bound_max - 1, bound_max));
    let (low, high) = match lua.len() {
        0 => return lua.return_one(Item::Number(fraction)),
        1 => (1, bound(1)?),
        2 => (bound(1)?, bound(2)?),
        _ => return fail("wrong number of arguments"),
    };
    if low > high {
        return bad_argument(lua.len(), "interval is empty");
    }

    let offset = (fraction * (high - low + 1) as f64).floor();
    lua.return_one(Item::Number(offset + low as f64))
}

/// `math.randomseed(seed)`.
fn randomseed(lua: &mut Stack<'_>) -> Result<Return> {
    let seed = lua.number(1)? as i64 as u32;
    let random = u64::from(seed) << 16 | RANDOM_SEED_LOW_BITS;
    lua.settings().update(|settings| Settings { random, ..settings });
    Ok(Return::Values(0))
}
