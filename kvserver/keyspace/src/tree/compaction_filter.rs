//! Decides which records of a snapshot's sections are still needed.
//!
//! This lets compaction rewrite a single file in the middle of a snapshot without its obsolete records. Space is
//! thus reclaimed one file at a time, and the disk needs no space for a second copy of the state.

use std::io;

use crate::key::{Record, has_space, space_of};
use crate::tree::section::Section;

/// The number of records that are sampled to estimate how much of a section is still needed.
const SAMPLES: u64 = 64;

/// Decides which records a compaction keeps, from the sections before and after its inputs.
#[derive(Default)]
pub(super) struct CompactionFilter {
    /// At least all sections that are older than the inputs. A tombstone is kept only if one of them has its key.
    /// `None` if the older sections are unknown, in which case every tombstone is kept.
    pub(super) older: Option<Vec<Section>>,
    pub(super) newer: Vec<Section>,
}

impl CompactionFilter {
    /// Whether no section precedes the inputs, so that tombstones have nothing to hide.
    pub(super) fn is_bottom(&self) -> bool {
        self.older.as_ref().is_some_and(Vec::is_empty)
    }

    /// Verifies the indexes and filters of the older sections. A corrupt one could hide an old key, and so cause a
    /// tombstone that is still needed to be dropped.
    pub(super) fn verify(&self) -> io::Result<()> {
        self.older.iter().flatten().try_for_each(Section::verify_index)
    }

    pub(super) fn keeps(&self, record: Record<'_>) -> bool {
        is_needed(record, self.older.as_deref(), &self.newer)
    }
}

/// About how many bytes of the `nth` of all `sections` are still needed.
pub(super) fn needed_bytes(sections: &[Section], nth: usize) -> u64 {
    let (older, [section, newer @ ..]) = sections.split_at(nth) else { return 0 };
    let bytes = section.layout.records.len() as u64;
    let offsets = (0..SAMPLES).map(|sample| bytes * (2 * sample + 1) / (2 * SAMPLES));
    let records = offsets.filter_map(|offset| section.record_at(offset as usize));
    bytes * records.filter(|record| is_needed(*record, Some(older), newer)).count() as u64 / SAMPLES
}

/// Whether a compaction must keep `record`. It may drop the record if a `newer` section replaces it. It may also drop a
/// tombstone if no `older` section has its key.
fn is_needed(record: Record<'_>, older: Option<&[Section]>, newer: &[Section]) -> bool {
    let has_key = |section: &Section| section.get(record.key).is_some();
    let space = space_of(record.key.position);
    let replaces =
        |section: &Section| has_space(section.cleared_spaces(), space) || has_key(section);
    (record.value.is_some() || older.is_none_or(|older| older.iter().any(has_key)))
        && !newer.iter().any(replaces)
}
