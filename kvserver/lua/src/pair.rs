//! Double-double arithmetic: a pair of doubles represents a number with about 100 bits of
//! precision.

use std::ops::{Add, Mul};

/// The unevaluated sum of two doubles, where `high` is that sum rounded (Dekker, 1971).
#[derive(Clone, Copy)]
pub(crate) struct Pair {
    pub(crate) high: f64,
    pub(crate) low: f64,
}

impl Pair {
    /// The exact sum.
    fn sum(left: f64, right: f64) -> Self {
        let high = left + right;
        let from_right = high - left;
        Self { high, low: (left - (high - from_right)) + (right - from_right) }
    }

    /// The exact product of two doubles. It splits each factor into two halves of 26 bits, whose products are exact. A
    /// fused multiply-add would be simpler, but not every processor has one.
    fn product(left: f64, right: f64) -> Self {
        let halves = |number: f64| {
            let spread = number * f64::from((1 << 27) + 1);
            let upper = spread - (spread - number);
            (upper, number - upper)
        };
        let (a, b) = halves(left);
        let (c, d) = halves(right);
        let high = left * right;
        Self { high, low: a * c - high + a * d + b * c + b * d }
    }

    /// The product with 2^`twos`.
    pub(crate) fn scaled(self, twos: i32) -> Self {
        let factor = libm::scalbn(1.0, twos);
        Self { high: self.high * factor, low: self.low * factor }
    }

    pub(crate) fn reciprocal(self) -> Self {
        let estimate = 1.0 / self.high;
        let error = self * (-estimate).into() + 1.0.into();
        Self::sum(estimate, error.high * estimate)
    }
}

impl From<f64> for Pair {
    fn from(high: f64) -> Self {
        Self { high, low: 0.0 }
    }
}

impl Add for Pair {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let sum = Self::sum(self.high, other.high);
        Self::sum(sum.high, sum.low + (self.low + other.low))
    }
}

impl Mul for Pair {
    type Output = Self;

    fn mul(self, other: Self) -> Self {
        let product = Self::product(self.high, other.high);
        Self::sum(product.high, product.low + (self.high * other.low + self.low * other.high))
    }
}
