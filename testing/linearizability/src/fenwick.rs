//! Counters with fast sums over ranges (P. M. Fenwick, "A new data structure for cumulative
//! frequency tables", 1994).

use std::ops::Range;

/// One counter for each slot.
pub(crate) struct FenwickTree {
    sums: Vec<usize>,
    total: usize,
}

impl FenwickTree {
    /// `slots` counters that are all zero.
    pub(crate) fn new(slots: usize) -> Self {
        Self { sums: vec![0; slots + 1], total: 0 }
    }

    /// The sum of all counters.
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// Increments the counter of `slot`.
    pub(crate) fn add(&mut self, slot: usize) {
        self.total += 1;
        self.each_sum_with(slot, |sum| sum + 1);
    }

    /// Decrements the counter of `slot`, which must not be zero.
    pub(crate) fn remove(&mut self, slot: usize) {
        self.total -= 1;
        self.each_sum_with(slot, |sum| sum - 1);
    }

    /// The sum of the counters of `slots`.
    pub(crate) fn within(&self, slots: Range<usize>) -> usize {
        self.before(slots.end) - self.before(slots.start)
    }

    fn before(&self, slot: usize) -> usize {
        let mut at = slot;
        let mut sum = 0;
        while at > 0 {
            sum += self.sums[at];
            at &= at - 1;
        }
        sum
    }

    fn each_sum_with(&mut self, slot: usize, change: impl Fn(usize) -> usize) {
        let mut at = slot + 1;
        while let Some(sum) = self.sums.get_mut(at) {
            *sum = change(*sum);
            at += at.isolate_lowest_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_sums_equal_those_of_a_plain_array() {
        let mut tally = FenwickTree::new(11);
        let mut row = [0usize; 11];
        for slot in [3, 0, 10, 3, 7, 7, 7, 9] {
            tally.add(slot);
            row[slot] += 1;
        }
        for slot in [7, 0] {
            tally.remove(slot);
            row[slot] -= 1;
        }
        assert_eq!(tally.total(), row.iter().sum());
        for start in 0..=11 {
            for end in start..=11 {
                assert_eq!(tally.within(start..end), row[start..end].iter().sum());
            }
        }
    }
}
