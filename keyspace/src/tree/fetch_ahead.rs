//! Prefetches the records of several keys into the CPU cache, before their commands are executed.
//!
//! A lookup in a large table has three consecutive cache misses: for the index, the record and the value. Prefetching
//! performs each of these steps for all keys before it starts the next, so the misses overlap. No result depends on it.

use smallvec::SmallVec;

use crate::bytes::warm;
use crate::tree::memtable::Space;
use crate::tree::section::Section;

/// How many keys are fetched together. Their records fit into the first-level cache.
pub(crate) const KEYS_AHEAD: usize = 32;

/// One value for each of these keys.
pub(crate) type Ahead<T> = SmallVec<[T; KEYS_AHEAD]>;

/// Fetches the records at `positions` from the `memtables` and then the `sections`, each of which are the newest first.
pub(super) fn fetch<'a>(
    mut positions: Ahead<u64>,
    memtables: impl Iterator<Item = &'a Space>,
    sections: impl Iterator<Item = &'a Section>,
) {
    let mut writes = Ahead::new();
    for memtable in memtables {
        take_found(&mut positions, &mut writes, |position| memtable.write_at(position));
    }
    let mut records: Ahead<&[u8]> =
        writes.into_iter().flatten().map(|value| &*value.bytes).collect();

    for section in sections {
        take_found(&mut positions, &mut records, |position| section.records_near(position));
    }
    records.into_iter().for_each(warm);
}

/// Removes the `positions` for which `find` has a result, and adds that to `found`.
fn take_found<T>(
    positions: &mut Ahead<u64>,
    found: &mut Ahead<T>,
    find: impl Fn(u64) -> Option<T>,
) {
    positions.retain(|position| find(*position).map(|it| found.push(it)).is_none());
}
