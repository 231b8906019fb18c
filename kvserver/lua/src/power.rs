//! Powers and logarithms whose results are bit-identical on every machine, and almost always equal to those of Redis.
//!
//! Redis uses the C library, whose results are correctly rounded in all but rare cases. The crate `libm` gives the same
//! results on every machine, but one in ten of them is wrong in the last bit. Scripts would notice: `10^-5` would not
//! equal `1e-5`.
//!
//! So the functions here compute with pairs of doubles, which have about 100 bits of precision, and round only once, at
//! the end. They fall back to `libm` for infinities, zeros and tiny results.

use std::f64::consts::{LN_2, LOG10_E};

use crate::pair::Pair;
use crate::{elementary, nan};

/// The cost in steps of any function in this module.
pub(crate) const POWER_STEPS: usize = 30;

/// For magnitudes between this value and its reciprocal, neither half of a [`Pair`] overflows or
/// loses bits.
const MAGNITUDE_MAX: f64 = 1e280;

/// A larger exponent would magnify the error of the logarithm too much.
const EXPONENT_MAX: f64 = 1e9;

const LN_2_PAIR: Pair = Pair { high: LN_2, low: 2.319_046_813_846_299_6e-17 };

/// `base` to the power of `exponent`.
pub(crate) fn pow(base: f64, exponent: f64) -> f64 {
    let estimate = elementary::pow(base, exponent);
    if !is_moderate(estimate) || !is_moderate(base) || exponent.abs() > EXPONENT_MAX {
        return estimate;
    }

    // For a whole exponent, use repeated multiplication. It is faster than going through the logarithm, and it rounds
    // correctly even if the result lies exactly halfway between two doubles.
    let power = if exponent.fract() == 0.0 {
        whole_power(base.abs(), exponent as i32)
    } else {
        exp_pair(log_pair(base) * Pair::from(exponent))
    };
    power.high.copysign(estimate)
}

pub(crate) fn exp(exponent: f64) -> f64 {
    let estimate = elementary::exp(exponent);
    if is_moderate(estimate) { exp_pair(exponent.into()).high } else { estimate }
}

pub(crate) fn log(number: f64) -> f64 {
    match number {
        ..0.0 => nan::POSITIVE,
        _ if is_moderate(number) => log_pair(number).high,
        _ => elementary::log(number),
    }
}

/// The base-10 logarithm. Like the GNU C library, it splits `number` into a power of two and a
/// remaining factor, and adds their logarithms.
pub(crate) fn log10(number: f64) -> f64 {
    // The first part has so few bits that its product with an exponent is exact.
    const LOG10_2: Pair = Pair { high: 0.301_029_995_663_611_77, low: 3.694_239_077_158_931e-13 };

    if number < 0.0 {
        return nan::POSITIVE;
    }
    if !number.is_normal() {
        return elementary::log10(number);
    }
    let exponent = libm::ilogb(number) + i32::from(number < 1.0);
    let rest = libm::scalbn(number, -exponent);
    let exponent = f64::from(exponent);
    (exponent * LOG10_2.low + LOG10_E * log(rest)) + exponent * LOG10_2.high
}

fn is_moderate(number: f64) -> bool {
    (1.0 / MAGNITUDE_MAX..MAGNITUDE_MAX).contains(&number.abs())
}

/// Exponentiation by squaring.
fn whole_power(base: f64, exponent: i32) -> Pair {
    let count = exponent.unsigned_abs();
    let mut power = Pair::from(1.0);
    for bit in (0..count.bit_width()).rev() {
        power = power * power;
        if count >> bit & 1 == 1 {
            power = power * base.into();
        }
    }
    if exponent < 0 { power.reciprocal() } else { power }
}

/// Splits e^`exponent` into 2^n times (1 + x), and returns n and x.
fn exp_parts(exponent: Pair) -> (i32, Pair) {
    /// The argument is halved this many times, so that the Taylor series converges quickly. The result is then squared
    /// as many times.
    const HALVINGS: i32 = 8;

    let twos = (exponent.high / LN_2).round();
    let x = (exponent + LN_2_PAIR * (-twos).into()).scaled(-HALVINGS);

    // The series x + x²/2 + x³/6 + ... Its later terms are so small that single doubles suffice.
    let terms = [7.0, 6.0, 5.0, 4.0].iter().fold(1.0, |sum, n| 1.0 + sum * x.high / n);
    let square = x * x;
    let mut sum = x + square.scaled(-1) + (square.high * x.high / 6.0 * terms).into();

    // (1 + sum)² is 1 + 2 sum + sum².
    for _ in 0..HALVINGS {
        sum = sum.scaled(1) + sum * sum;
    }
    (twos as i32, sum)
}

fn exp_pair(exponent: Pair) -> Pair {
    let (twos, excess) = exp_parts(exponent);
    (excess + 1.0.into()).scaled(twos)
}

/// The natural logarithm of `number`, as a pair. It starts with `libm`'s result y, and refines it with one step of
/// Newton's method, which adds `number` / e^y - 1.
fn log_pair(number: f64) -> Pair {
    let estimate = libm::log(number);
    let (twos, excess) = exp_parts((-estimate).into());
    let scaled = Pair::from(number).scaled(twos);
    scaled + (-1.0).into() + scaled * excess + estimate.into()
}
