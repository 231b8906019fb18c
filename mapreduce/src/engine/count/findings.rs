//! What a counting thread learns about the input beside the counts, and how the findings of
//! several threads are merged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::reader::Source;
use crate::engine::input::Warning;

/// What a thread has learned about the input, beside the counts.
#[derive(Default)]
pub(super) struct Findings {
    /// The number of keys, with repetitions.
    pub(super) total: u64,
    pub(super) warnings: Vec<Warning>,
    /// The names that the counted column has in the headers of the tables.
    pub(super) column_names: BTreeSet<String>,
    /// The first suspect record of each file.
    suspects: BTreeMap<PathBuf, Suspect>,
    /// Whether a record had the field or path that is counted.
    pub(super) has_match: bool,
    /// What to report if no thread finds such a record. It is not merged.
    pub(super) mismatch: Option<Mismatch>,
}

/// An input whose first records lack the field or path that is counted.
pub(super) struct Mismatch {
    pub(super) path: PathBuf,
    /// The missing field or path, and a record as an example.
    pub(super) why: String,
}

/// A record that was counted, but may have been misread.
pub(super) struct Suspect {
    pub(super) source: Arc<Source>,
    pub(super) offset: u64,
    pub(super) why: String,
}

impl Findings {
    /// Adds the findings of another thread.
    pub(super) fn merge(&mut self, other: Self) {
        self.total += other.total;
        self.warnings.extend(other.warnings);
        other.suspects.into_values().for_each(|suspect| self.add_suspect(suspect));
        self.column_names.extend(other.column_names);
        self.has_match |= other.has_match;
    }

    pub(super) fn add_suspect(&mut self, suspect: Suspect) {
        let path = &suspect.source.piece.path;
        if self.suspects.get(path).is_none_or(|first| suspect.offset < first.offset) {
            self.suspects.insert(path.clone(), suspect);
        }
    }

    /// All warnings, sorted by file, and each only once.
    pub(super) fn into_warnings(self) -> Vec<Warning> {
        let mut warnings = self.warnings;
        for (path, Suspect { source, offset, why }) in self.suspects {
            warnings.push(Warning { path, place: Some(source.place(offset)), text: why });
        }
        warnings.sort();
        warnings.dedup();
        warnings
    }
}
