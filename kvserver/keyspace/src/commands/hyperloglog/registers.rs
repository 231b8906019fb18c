//! The registers of a HyperLogLog, and the estimate of the number of its elements.
//!
//! The estimate is the improved one of Otmar Ertl, "New cardinality estimation algorithms for
//! HyperLogLog sketches" (2017), which Redis uses too. It needs only operations that IEEE 754 defines
//! exactly, so every peer gets the same count.

use std::f64::consts::LOG2_E;

/// The low bits of an element's hash choose a register.
const INDEX_BITS: u32 = 14;

pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// The remaining bits of the hash give the element's *rank*: their number of trailing zeros, plus one.
const RANK_BITS: u32 = u64::BITS - INDEX_BITS;

/// The seed that Redis gives to the hash function.
const SEED: u64 = 0xadc8_3b19;

/// The effect of adding one element: the register at `index` is raised to at least `rank`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Update {
    pub(super) index: usize,
    pub(super) rank: u8,
}

impl Update {
    pub(super) fn of(element: &[u8]) -> Self {
        let hash = murmur2::murmur64a(element, SEED);
        let zeros = (hash >> INDEX_BITS).trailing_zeros().min(RANK_BITS);
        Self { index: hash as usize % REGISTERS, rank: zeros as u8 + 1 }
    }
}

/// All registers, a byte for each.
pub(super) struct Registers(pub(super) Vec<u8>);

impl Default for Registers {
    fn default() -> Self {
        Self(vec![0; REGISTERS])
    }
}

impl Registers {
    /// Applies `updates`. Returns whether a register has changed.
    pub(super) fn raise_all(&mut self, updates: &[Update]) -> bool {
        let mut is_changed = false;
        for &Update { index, rank } in updates {
            is_changed |= rank > self.0[index];
            self.0[index] = self.0[index].max(rank);
        }
        is_changed
    }

    /// About how many different elements were added.
    pub(super) fn count(&self) -> i64 {
        let mut histogram = [0_u32; 1 << u8::BITS];
        for rank in &self.0 {
            histogram[usize::from(*rank)] += 1;
        }
        let with_rank = |rank: u32| f64::from(histogram[rank as usize]);

        let total = f64::from(1_u32 << INDEX_BITS);
        let saturated = total * tau((total - with_rank(RANK_BITS + 1)) / total);
        let used = (1..=RANK_BITS).rev().fold(saturated, |sum, rank| sum.midpoint(with_rank(rank)));
        let sum = used + total * sigma(with_rank(0) / total);
        (LOG2_E / 2.0 * total * total / sum).round() as i64
    }
}

/// The paper's correction for the share of registers that are empty.
fn sigma(share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let mut power = share;
    let mut weight = 0.5;
    sum_until_stable(share, || {
        power *= power;
        weight *= 2.0;
        power * weight
    })
}

/// The paper's correction for the share of registers that are below the highest rank.
fn tau(share: f64) -> f64 {
    if share <= 0.0 {
        return 0.0;
    }
    let mut root = share;
    let mut weight = 1.0;
    let sum = sum_until_stable(1.0 - share, || {
        root = root.sqrt();
        weight /= 2.0;
        -(1.0 - root) * (1.0 - root) * weight
    });
    sum / 3.0
}

/// Adds the terms of a series that converges, up to the first that no longer changes the sum.
#[expect(clippy::float_cmp, reason = "the sum is to be exactly the same")]
fn sum_until_stable(mut sum: f64, mut next_term: impl FnMut() -> f64) -> f64 {
    loop {
        let next_sum = sum + next_term();
        if next_sum == sum {
            return sum;
        }
        sum = next_sum;
    }
}
