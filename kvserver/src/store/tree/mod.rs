//! The log-structured merge tree in which the records are kept.
//!
//! The newest writes are in a map in memory (`memtable`), older ones in the sections of the last snapshot (`section`, with
//! its `index`), where they are read in place. `merge` reads all of them as one, `lsm` holds them together, `totals` counts
//! them, and `compaction` decides how much of a snapshot is written again.

pub(crate) mod compaction;
pub(crate) mod index;
pub(crate) mod lsm;
pub(crate) mod memtable;
pub(crate) mod merge;
pub(crate) mod section;
pub(crate) mod totals;
