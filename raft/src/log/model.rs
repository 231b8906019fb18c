//! The log's part of the model checker's fingerprint.

use std::hash::{Hash, Hasher};

use super::Log;
use crate::fingerprint::hash_entries;

impl Hash for Log {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { base, entries, entries_bytes } = self;
        (base, entries_bytes).hash(state);
        hash_entries(entries.iter(), state);
    }
}
