//! `INCRBYFLOAT`. Redis uses 80-bit floating-point numbers and prints 17 decimal places, so that 0.1 plus 0.2 gives
//! 0.3.
//!
//! This module emulates that arithmetic in software, so that every replica gets the same result.

use rustc_apfloat::ieee::X87DoubleExtended as Number;
use rustc_apfloat::{Float, Round, Status};

use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[DataCommand {
    name: "incrbyfloat",
    summary: "Adds to a number with a fraction",
    since: "2.6.0",
    group: Group::String,
    arity: Exactly(3),
    flags: &[Write, DenyOom, Fast],
    keys: Keys::FIRST,
    key_flags: &[Rw, Access, Update],
    reply_size: ReplySize::Value,
    handler: incrbyfloat,
    ..DEFAULTS
}];

/// A longer text is rejected. The largest 80-bit number has 4,933 digits.
const TEXT_BYTES_MAX: usize = 5 << 10;

/// How many decimal places are printed.
const PLACES: usize = 17;
const SCALE: u128 = 10_u128.pow(PLACES as u32);

/// The layout of the 80 bits: the mantissa, then the biased exponent, then the sign.
const MANTISSA_BITS: u32 = 64;
const EXPONENT_MASK: u16 = 0x7fff;
const EXPONENT_BIAS: i32 = 16_383;

/// The mantissa has this many bits after the binary point.
const FRACTION_BITS: i32 = 63;

/// `INCRBYFLOAT key increment`
fn incrbyfloat(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let increment = args.take()?;

    charge_addition(&context.data, [context.data.get_or_empty(key)?, increment])?;

    let number = context.data.get(key)?.map_or(Some(Number::ZERO), parse);
    let (Some(number), Some(increment)) = (number, parse(increment)) else {
        return Err(CommandError::new("value is not a valid float"));
    };

    let text = add(number, increment)?;
    context.data.set(key, text.as_bytes(), Expiry::Keep)?;
    context.data.notify(EventClass::STRING, "incrbyfloat", key);
    Ok(Reply::bulk(text))
}

/// Charges for parsing two numbers, and for printing their sum.
pub(crate) fn charge_addition(data: &Database<'_>, numbers: [&[u8]; 2]) -> Result<(), OpError> {
    data.budget.charge(Work::AddFloats { digits: numbers.into_iter().map(digit_count).sum() })
}

/// The sum as text.
pub(crate) fn add(number: Number, increment: Number) -> CommandResult<String> {
    let sum = (number + increment).value;
    if !sum.is_finite() {
        return Err(CommandError::new("increment would produce NaN or Infinity"));
    }
    Ok(print(sum))
}

/// About how many digits a number has when it is written without an exponent.
fn digit_count(text: &[u8]) -> usize {
    let text = text.get(..TEXT_BYTES_MAX).unwrap_or(text);
    let exponent = str::from_utf8(text).ok().and_then(decimal_exponent).unwrap_or(0);
    TEXT_BYTES_MAX.min(text.len() + usize::from(exponent.unsigned_abs()))
}

/// The number after the `e`: 0 if there is no `e`, and `None` if the number is malformed or huge.
fn decimal_exponent(text: &str) -> Option<i16> {
    text.split_once(['e', 'E']).map_or(Some(0), |(_, exponent)| exponent.parse().ok())
}

/// Parses a decimal number, or infinity.
pub(crate) fn parse(text: &[u8]) -> Option<Number> {
    let text = str::from_utf8(text).ok().filter(|text| text.len() < TEXT_BYTES_MAX)?;

    // Validate the syntax with the standard library's `f64` parser, because it is stricter than the 80-bit parser.
    text.parse::<f64>().ok().filter(|number| !number.is_nan())?;
    if text.contains(['i', 'I']) {
        return Some(Number::INFINITY);
    }
    decimal_exponent(text)?;

    let parsed = Number::from_str_r(text, Round::NearestTiesToEven).ok()?;
    let is_in_range = parsed.status == Status::OK || parsed.value.is_finite_non_zero();
    is_in_range.then_some(parsed.value)
}

/// Prints a finite number without an exponent, and without zeros at the end of its fraction.
fn print(number: Number) -> String {
    // The number is `mantissa` times two to the power of `exponent`.
    let bits = number.to_bits();
    let mantissa = bits % (1 << MANTISSA_BITS);
    let biased_exponent = (bits >> MANTISSA_BITS) as u16 & EXPONENT_MASK;
    let exponent = i32::from(biased_exponent) - EXPONENT_BIAS - FRACTION_BITS;

    // Scaled by 10^17, the number is an integer whose last 17 digits are the decimal places.
    let mut scaled = mantissa * SCALE;
    if exponent < 0 {
        scaled = shift_right_rounding(scaled, exponent.unsigned_abs().min(u128::BITS - 1));
    }
    let digits = digits_of_shifted_left(scaled, exponent.max(0).unsigned_abs());

    let (whole, fraction) = digits.split_at(digits.len() - PLACES);
    let sign = if number.is_negative() && scaled > 0 { "-" } else { "" };
    let text = format!("{sign}{:0>1}.{fraction}", whole.trim_start_matches('0'));
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Divides by two to the power of `shift`, rounding to the nearest integer, and ties to even.
fn shift_right_rounding(number: u128, shift: u32) -> u128 {
    let just_below_half = (1 << (shift - 1)) - 1;
    let is_odd = (number >> shift) & 1;
    (number + just_below_half + is_odd) >> shift
}

/// The decimal digits of `number` times two to the power of `shift`, with leading zeros.
fn digits_of_shifted_left(number: u128, shift: u32) -> String {
    /// Each round shifts by at most this many bits, so that a shifted group of 17 decimal digits still fits into a
    /// `u128`.
    const ROUND_BITS: u32 = 32;

    // The result is a big integer in base 10^17, with the least significant group first.
    let mut groups = vec![number % SCALE, number / SCALE % SCALE, number / SCALE / SCALE];
    for shifted in (0..shift).step_by(ROUND_BITS as usize) {
        let mut carry = 0;
        for group in &mut groups {
            let product = (*group << (shift - shifted).min(ROUND_BITS)) + carry;
            *group = product % SCALE;
            carry = product / SCALE;
        }
        groups.push(carry);
    }

    let groups: Vec<_> = groups.iter().rev().map(|group| format!("{group:0PLACES$}")).collect();
    groups.concat()
}
