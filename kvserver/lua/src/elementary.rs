//! Wrappers around the functions of the crate `libm` that make NaN results deterministic.
//!
//! All other results of `libm` are the same in every build. The bits of a NaN depend on the
//! processor, so these wrappers replace them with the bits that `libm` returns on x86-64.

use crate::nan;

pub(crate) fn acos(x: f64) -> f64 {
    nan::normalize(libm::acos(x), x)
}

pub(crate) fn asin(x: f64) -> f64 {
    nan::normalize(libm::asin(x), x)
}

pub(crate) fn cos(x: f64) -> f64 {
    nan::normalize(libm::cos(x), x)
}

pub(crate) fn sin(x: f64) -> f64 {
    nan::normalize(libm::sin(x), x)
}

pub(crate) fn tan(x: f64) -> f64 {
    nan::normalize(libm::tan(x), x)
}

pub(crate) fn tanh(x: f64) -> f64 {
    nan::normalize(libm::tanh(x), x)
}

pub(crate) fn cosh(x: f64) -> f64 {
    nan::normalize(libm::cosh(x), x.abs())
}

pub(crate) fn sinh(x: f64) -> f64 {
    nan::normalize(libm::sinh(x), x.abs())
}

pub(crate) fn atan(x: f64) -> f64 {
    if x.is_nan() { x } else { libm::atan(x) }
}

pub(crate) fn exp(x: f64) -> f64 {
    if x.is_nan() { x } else { libm::exp(x) }
}

pub(crate) fn log(x: f64) -> f64 {
    if x.is_nan() && x.is_sign_positive() { x } else { nan::normalize(libm::log(x), x) }
}

pub(crate) fn log10(x: f64) -> f64 {
    if x.is_nan() && x.is_sign_positive() { x } else { nan::normalize(libm::log10(x), x) }
}

pub(crate) fn atan2(left: f64, right: f64) -> f64 {
    binary(libm::atan2, left, right)
}

pub(crate) fn fmod(left: f64, right: f64) -> f64 {
    binary(libm::fmod, left, right)
}

/// The power as the C library computes it. Its last bit can differ between C libraries.
#[expect(clippy::disallowed_methods, reason = "the first two dialects were released with it")]
pub(crate) fn system_pow(base: f64, exponent: f64) -> f64 {
    base.powf(exponent)
}

pub(crate) fn pow(left: f64, right: f64) -> f64 {
    binary(libm::pow, left, right)
}

fn binary(function: fn(f64, f64) -> f64, left: f64, right: f64) -> f64 {
    let result = function(left, right);
    if result.is_nan() { nan::of(left, right) } else { result }
}
