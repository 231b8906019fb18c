//! What a counting thread learns about the input apart from the counts, and how the findings of
//! several threads are merged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::reader::Source;
use crate::engine::input::Warning;

/// What a thread has learned about the input, apart from the counts.
#[derive(Default)]
pub(super) struct Findings {
    /// The number of keys, with repetitions.
    pub(super) total: u64,
    pub(super) warnings: Vec<Warning>,
    /// The names that the counted columns have in the headers of the tables.
    pub(super) column_names: BTreeSet<Vec<String>>,
    /// The most columns that were joined to one key. It is 0 unless a table was counted.
    pub(super) columns: usize,
    /// For each file and each warning, the first record that causes it.
    suspects: BTreeMap<(PathBuf, String), Suspect>,
    /// The first bad record that was left out, and the number of all such records.
    skipped: Option<(Suspect, u64)>,
    /// Whether a record had the field or path that is counted.
    pub(super) has_match: bool,
    /// The error to report if no thread finds a record with that field or path. `merge` ignores this field.
    pub(super) mismatch: Option<Mismatch>,
}

/// An input whose first records lack the field or path that is counted.
pub(super) struct Mismatch {
    pub(super) path: PathBuf,
    /// The missing field or path, and a record as an example.
    pub(super) why: String,
}

/// A record that may have been misread, or was left out.
pub(super) struct Suspect {
    pub(super) source: Arc<Source>,
    pub(super) offset: u64,
    pub(super) why: String,
}

impl Suspect {
    /// Orders records by their files, and by their places in a file.
    fn position(&self) -> (&Path, u64, u64) {
        (&self.source.piece.path, self.source.piece.start, self.offset)
    }
}

impl Findings {
    /// Adds the findings of another thread.
    pub(super) fn merge(&mut self, other: Self) {
        self.total += other.total;
        self.warnings.extend(other.warnings);
        other.suspects.into_values().for_each(|suspect| self.add_suspect(suspect));
        if let Some((first, records)) = other.skipped {
            self.add_skipped(first, records);
        }
        self.column_names.extend(other.column_names);
        self.columns = self.columns.max(other.columns);
        self.has_match |= other.has_match;
    }

    pub(super) fn add_suspect(&mut self, suspect: Suspect) {
        let key = (suspect.source.piece.path.clone(), suspect.why.clone());
        if self.suspects.get(&key).is_none_or(|first| suspect.position() < first.position()) {
            self.suspects.insert(key, suspect);
        }
    }

    /// Records that `records` bad records were skipped, of which `first` is the first.
    pub(super) fn add_skipped(&mut self, first: Suspect, records: u64) {
        self.skipped = Some(match self.skipped.take() {
            Some((old, sum)) if old.position() < first.position() => (old, sum + records),
            Some((_, sum)) => (first, sum + records),
            None => (first, records),
        });
    }

    /// All warnings, sorted by file, and each only once.
    pub(super) fn into_warnings(self) -> Vec<Warning> {
        let mut warnings = self.warnings;
        for Suspect { source, offset, why } in self.suspects.into_values() {
            warnings.push(source.warning(offset, why));
        }
        if let Some((Suspect { source, offset, why }, records)) = self.skipped {
            let text = match records {
                1 => format!("skipped 1 bad record: {why}"),
                _ => format!("skipped {records} bad records in all, and this is the first: {why}"),
            };
            warnings.push(source.warning(offset, text));
        }

        warnings.sort();
        warnings.dedup();
        warnings
    }
}
