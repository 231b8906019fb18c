//! Skips runs of tombstones, so that the next live record is found quickly whatever was deleted.
//!
//! A *gap* is a range of key positions (see `key`) that contains no live record. An iteration that has passed many
//! consecutive tombstones records their range as a gap, and later iterations skip it. A process therefore visits each
//! tombstone about once. A write into a gap splits it.
//!
//! A gap describes which keys exist, not which memtables or files hold them, so it stays valid across snapshots.
//! Replicas know different gaps, so no command's result or cost may depend on them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::key::Record;

/// Iterating over this many tombstones takes about as long as a seek, so shorter runs are not recorded as gaps.
const RUN_MIN: usize = 32;

/// With more gaps than this, all are discarded. Later iterations record again those that are still needed.
const GAPS_MAX: usize = 32 << 10;

/// The known gaps: for the first position of each, its last. No two overlap.
///
/// There is a mutex because reads also record gaps, and they have only a shared reference to the tree.
#[derive(Debug, Default)]
pub(super) struct Gaps(Mutex<BTreeMap<u64, u64>>);

impl Clone for Gaps {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.lock().clone()))
    }
}

impl Gaps {
    /// Records that there is a live record at `position`.
    pub(super) fn fill(&mut self, position: u64) {
        let gaps = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        let Some((first, last)) = gap_at(gaps, position) else { return };
        gaps.remove(&first);
        if first < position {
            insert(gaps, first, position - 1);
        }
        if position < last {
            insert(gaps, position + 1, last);
        }
    }

    /// Records a gap, and merges it with those that it overlaps.
    fn add(&self, gap: RangeInclusive<u64>) {
        if gap.is_empty() {
            return;
        }

        let mut gaps = self.lock();
        let (first, mut last) = gap.into_inner();
        let first = gap_at(&gaps, first).map_or(first, |(earlier, _)| earlier);
        while let Some((&inner_first, &inner_last)) = gaps.range(first..=last).next() {
            gaps.remove(&inner_first);
            last = last.max(inner_last);
        }
        insert(&mut gaps, first, last);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The first and the last position of the gap that `position` lies in.
fn gap_at(gaps: &BTreeMap<u64, u64>, position: u64) -> Option<(u64, u64)> {
    let (&first, &last) = gaps.range(..=position).next_back()?;
    (position <= last).then_some((first, last))
}

fn insert(gaps: &mut BTreeMap<u64, u64>, first: u64, last: u64) {
    if gaps.len() >= GAPS_MAX {
        gaps.clear();
    }
    gaps.insert(first, last);
}

/// The live records in a range of positions.
#[derive(Clone)]
pub(super) struct LiveRecords<'a, I, F> {
    gaps: &'a Gaps,
    /// Gives all records from a position on, with the tombstones.
    seek: F,
    /// `None` after the end.
    records: Option<I>,
    /// The positions after that of the last live record.
    rest: RangeInclusive<u64>,
}

impl<'a, I, F: Fn(u64) -> I> LiveRecords<'a, I, F> {
    pub(super) fn new(gaps: &'a Gaps, positions: RangeInclusive<u64>, seek: F) -> Self {
        let records = (!positions.is_empty()).then(|| seek(*positions.start()));
        Self { gaps, seek, records, rest: positions }
    }
}

impl<'a, I: Iterator<Item = Record<'a>>, F: Fn(u64) -> I> Iterator for LiveRecords<'a, I, F> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        let (first, last) = self.rest.clone().into_inner();
        let mut passed = 0;
        while let Some(record) = self.records.as_mut()?.next()
            && record.key.position <= last
        {
            let position = record.key.position;
            if record.value.is_some() {
                if passed >= RUN_MIN && position > first {
                    self.gaps.add(first..=position - 1);
                }
                self.rest = position.saturating_add(1)..=last;
                return Some(record);
            }

            passed += 1;
            if passed % RUN_MIN == 0 {
                match gap_at(&self.gaps.lock(), position) {
                    Some((_, gap_last)) if gap_last >= last => break,
                    Some((_, gap_last)) => self.records = Some((self.seek)(gap_last + 1)),
                    None => {}
                }
            }
        }

        // If `first` is `u64::MAX`, the addition that set `rest` may have saturated. That position may then hold the
        // record that was returned last, so it must not be recorded as a gap.
        if passed >= RUN_MIN && first < u64::MAX {
            self.gaps.add(first..=last);
        }
        self.records = None;
        None
    }
}

#[cfg(test)]
mod tests;
