//! Prefetches the records of several keys into the CPU cache, before their commands are executed.
//!
//! A lookup in a large table has consecutive cache misses: for the filter, the index, the record and the value.
//! Prefetching performs each of these steps for all keys before it starts the next, so the misses overlap. No result
//! depends on it.

use std::iter;

use crate::bytes::warm;
use crate::key::Record;
use crate::tree::ahead::{Ahead, KEYS_AHEAD};
use crate::tree::memtable::Space;
use crate::tree::section::Section;

/// Fetches the records at `positions` from the `memtables` and then the `sections`, each of which are the newest first.
pub(super) fn fetch<'a>(
    mut positions: Ahead<u64>,
    memtables: impl Iterator<Item = &'a Space>,
    sections: impl Iterator<Item = &'a Section>,
) {
    let mut entries = Ahead::new();
    for memtable in memtables {
        positions
            .retain(|position| memtable.entry_at(*position).map(|it| entries.push(it)).is_none());
    }

    // A memtable entry spans two cache lines, so its key and its value are both read.
    let mut records: Ahead<&[u8]> = Ahead::new();
    for (key, write) in entries {
        warm(key.bytes());
        records.extend(write.as_ref().map(|value| &*value.bytes));
    }

    for section in sections {
        if positions.is_empty() {
            break;
        }
        section.take_found(&mut positions, &mut records);
    }
    records.into_iter().for_each(warm);
}

/// Yields `records`, and prefetches their values in batches.
///
/// A memtable stores its records and values in the order of the writes. Reading them in key order therefore has several
/// cache misses for each record.
pub(super) fn with_prefetching<'a>(
    mut records: impl Iterator<Item = Record<'a>> + Clone,
) -> impl Iterator<Item = Record<'a>> + Clone {
    let next_batch = move || {
        let batch: Ahead<Record<'a>> = records.by_ref().take(KEYS_AHEAD).collect();
        batch.iter().filter_map(|record| record.value).for_each(|value| warm(value.bytes));
        (!batch.is_empty()).then_some(batch)
    };
    iter::from_fn(next_batch).flatten()
}
