//! Scores: as bytes that sort like the numbers, and as the text that clients send and get.
//!
//! A score is any 64-bit floating-point number but NaN.

use std::fmt::NumBuffer;

use crate::budget::Budget;
use crate::commands::elements::parse_double;
use crate::commands::prelude::*;

pub(super) const SCORE_BYTES: usize = 8;

const SIGN_BIT: u64 = 1 << 63;

/// Whole numbers up to this magnitude (2^62) are printed in full, without an exponent.
const INTEGER_MAX: f64 = 4_611_686_018_427_387_904.0;

/// Maps a score to an integer with the same sort order. Negative zero maps to the same integer as zero.
pub(super) fn to_ordinal(score: f64) -> u64 {
    let bits = if score == 0.0 { 0 } else { score.to_bits() };
    if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { !bits }
}

pub(super) fn to_bytes(score: f64) -> [u8; SCORE_BYTES] {
    to_ordinal(score).to_be_bytes()
}

/// The score with which `bytes` begin.
pub(super) fn from_bytes(bytes: &[u8]) -> f64 {
    let ordinal = u64::from_be_bytes(*bytes.first_chunk().expect("a stored score is whole"));
    f64::from_bits(if ordinal & SIGN_BIT == 0 { !ordinal } else { ordinal & !SIGN_BIT })
}

/// Parses a score or a weight. Any other argument fails with `message`.
pub(super) fn parse(budget: &Budget, argument: &[u8], message: &'static str) -> CommandResult<f64> {
    budget.charge(Work::ParseDouble { len: argument.len() })?;
    parse_double(argument).ok_or_else(|| CommandError::new(message))
}

/// Formats a score as Redis does, with the fewest digits that parse back to the same number.
#[expect(clippy::cast_precision_loss, clippy::float_cmp, reason = "it tests for a whole number")]
pub(super) fn to_text(score: f64) -> String {
    let sign = if score.is_sign_negative() { "-" } else { "" };
    let size = score.abs();
    if size.is_infinite() {
        return [sign, "inf"].concat();
    }
    if size <= INTEGER_MAX && size as i64 as f64 == size {
        return [sign, (size as i64).format_into(&mut NumBuffer::new())].concat();
    }

    let (digits, scale) = shortest_digits(size);
    format_digits(sign, digits.format_into(&mut NumBuffer::new()), scale)
}

/// The shortest decimal digits of a positive number, without trailing zeros, and the power of ten of the last digit.
fn shortest_digits(number: f64) -> (u64, isize) {
    let mut buffer = ryu::Buffer::new();
    let text = buffer.format_finite(number);
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));

    let exponent: isize = exponent.parse().expect("ryu prints an exponent in digits");
    let mut scale = exponent - fraction.len().cast_signed();
    let all_digits = whole.bytes().chain(fraction.bytes());
    let mut digits = all_digits.fold(0, |sum, digit| 10 * sum + u64::from(digit - b'0'));
    while digits.is_multiple_of(10) {
        digits /= 10;
        scale += 1;
    }
    (digits, scale)
}

/// Formats `digits` times ten to the power of `scale`. It uses exponent notation in the same cases as Redis.
fn format_digits(sign: &str, digits: &str, scale: isize) -> String {
    const ZEROS: &str = "0000000";
    const DECIMALS_MAX: usize = 6;
    const PLAIN_EXPONENT_MAX: isize = 3;

    let exponent = scale + digits.len().cast_signed() - 1;
    let shift = scale.unsigned_abs();
    if scale >= 0 && shift <= ZEROS.len() {
        return [sign, digits, &ZEROS[..shift]].concat();
    }
    if scale < 0 && (shift <= DECIMALS_MAX || exponent.abs() <= PLAIN_EXPONENT_MAX) {
        return if shift < digits.len() {
            let (whole, fraction) = digits.split_at(digits.len() - shift);
            [sign, whole, ".", fraction].concat()
        } else {
            [sign, "0.", &ZEROS[..shift - digits.len()], digits].concat()
        };
    }

    let (first, rest) = digits.split_at(1);
    let point = if rest.is_empty() { "" } else { "." };
    format!("{sign}{first}{point}{rest}e{exponent:+}")
}
