//! Compacts consecutive sections of a snapshot into one. The compaction proceeds in steps, each of which covers a range
//! of keys.
//!
//! The snapshot thread writes new snapshots between these steps. A snapshot that is needed to free the memtable's
//! memory therefore never has to wait for a compaction to end.

use std::cell::{Cell, OnceCell};
use std::io::{self, Write};
use std::iter;

use oarlock_storage::Compaction;

use crate::tree::compaction_filter::CompactionFilter;
use crate::tree::merge::Merged;
use crate::tree::section::{Cursor, Section, SectionWriter};

/// After a record that is much longer than a step, the compaction skips at most this many steps. Such records are cheap
/// to copy, and a few of them can fill a small disk, so their space should be reclaimed soon.
const SKIPPED_STEPS_MAX: u64 = 3;

/// A compaction that is under way.
pub(super) struct SectionCompaction {
    /// Newest first.
    inputs: Vec<Input>,
    /// The snapshot's newest section, whose head the result gets.
    newest: Section,
    compaction_filter: CompactionFilter,
    /// Each step reads this many times as many bytes as it is asked to.
    speed: u64,
    /// How much more the steps so far have read than they should. A step reads whole records, so it can exceed its
    /// budget by far. Later steps read less, or else large values would make the compaction run faster than intended.
    excess_bytes: u64,
    cleared_spaces: u64,
    /// `None` until the head is written.
    writer: Option<SectionWriter>,
}

struct Input {
    section: Section,
    /// The spaces that newer inputs have cleared.
    hidden_spaces: u64,
    /// Points to the first record that has not been merged yet.
    cursor: Cell<Cursor>,
}

impl SectionCompaction {
    /// A compaction of `sections`, which come oldest first.
    pub(super) fn new(
        sections: Vec<Section>,
        newest: Section,
        compaction_filter: CompactionFilter,
        speed: u64,
    ) -> Self {
        let mut cleared_spaces = 0;
        let input = |section: Section| {
            let hidden_spaces = cleared_spaces;
            cleared_spaces |= section.cleared_spaces();
            Input { section, hidden_spaces, cursor: Cell::default() }
        };
        let inputs = sections.into_iter().rev().map(input).collect();
        Self {
            inputs,
            newest,
            compaction_filter,
            speed,
            excess_bytes: 0,
            cleared_spaces,
            writer: None,
        }
    }

    /// Writes the header of the compacted section, which is a copy of the newest section's header. Its content does not
    /// matter: only the header of a snapshot's last section is used, and a compacted section is never the last.
    fn write_head(&self, out: &mut dyn Write) -> io::Result<SectionWriter> {
        let newest = &self.newest;
        newest.verify_ends()?;
        self.inputs.iter().try_for_each(|input| input.section.verify_ends())?;
        self.compaction_filter.verify()?;
        out.write_all(newest.head())?;
        Ok(SectionWriter::after_head(newest.head().len()))
    }
}

impl Compaction for SectionCompaction {
    fn advance(&mut self, bytes: u64, out: &mut dyn Write) -> io::Result<bool> {
        let due_bytes = bytes.saturating_mul(self.speed);
        if self.excess_bytes >= due_bytes {
            self.excess_bytes -= due_bytes;
            return Ok(false);
        }
        let budget_bytes = due_bytes - self.excess_bytes;
        let mut writer = self.writer.take().map_or_else(|| self.write_head(out), Ok)?;

        let damage = OnceCell::new();
        let read_bytes = &Cell::new(0);
        let mut records = Merged::new(self.inputs.iter().map(|input| {
            // `Merged` asks for the next record once it has used up the last one.
            let mut ahead = input.cursor.get();
            let damage = &damage;
            iter::from_fn(move || {
                let used_bytes = ahead.offset - input.cursor.replace(ahead).offset;
                read_bytes.set(read_bytes.get() + used_bytes as u64);
                let record = input.section.next_verified(&mut ahead, input.hidden_spaces, damage);
                // Each step of the compaction reads the next record of every input, so a long record may be read in
                // many steps before it is merged. Remember that its checksum is verified already.
                input.cursor.set(input.cursor.get().verified_as_far_as(ahead));
                record
            })
        }));

        let is_done = loop {
            let Some(record) = records.next() else { break true };
            if self.compaction_filter.keeps(record) {
                writer.push(out, record)?;
            }
            if read_bytes.get() >= budget_bytes {
                break false;
            }
        };
        drop(records);
        let excess_bytes = read_bytes.get().saturating_sub(budget_bytes);
        self.excess_bytes = excess_bytes.min(due_bytes.saturating_mul(SKIPPED_STEPS_MAX));
        damage.into_inner().map_or(Ok(()), Err)?;

        if is_done {
            writer.finish(
                out,
                if self.compaction_filter.is_bottom() { 0 } else { self.cleared_spaces },
            )?;
        } else {
            self.writer = Some(writer);
        }
        Ok(is_done)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use oarlock_storage::{EntryId, SnapshotFile};

    use super::*;
    use crate::key::{CHUNKS, KeyRef, Record, Value, space_begin};
    use crate::snapshot::tests::section_of;

    const STEP_BYTES: usize = 1 << 10;

    /// How many records with values of `value_bytes` a compaction copies in 16 steps.
    fn records_in_16_steps(value_bytes: usize) -> usize {
        let bytes = vec![7; value_bytes];
        let value = Some(Value { bytes: &bytes[..], ..Value::default() });
        let key = |nth| KeyRef { position: space_begin(CHUNKS) + nth, bytes: b"k" };
        let bytes = section_of(&[3], 0, (0..20).map(|nth| Record { key: key(nth), value }));
        let section = Section::of_whole(&SnapshotFile::new(EntryId::default(), Arc::new(bytes)));

        let filter = CompactionFilter::default();
        let mut compaction = SectionCompaction::new(vec![section.clone()], section, filter, 1);
        let mut compacted = Vec::new();
        for _ in 0..16 {
            assert!(!compaction.advance(STEP_BYTES as u64, &mut compacted).unwrap());
        }
        compacted.len() / value_bytes
    }

    #[test]
    fn a_compaction_skips_up_to_three_steps_after_a_long_record() {
        assert_eq!([2, 4, 8].map(|steps| records_in_16_steps(steps * STEP_BYTES)), [8, 4, 4]);
    }
}
