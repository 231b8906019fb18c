//! The log-structured merge tree in which the records are kept.
//!
//! The newest writes are in a map in memory (`memtable`), older ones in the sections of the last snapshot (`section`, with
//! its `index`), where they are read in place. `merge` reads all of them as one, `lsm` holds them together, `totals` counts
//! them, and `compaction` decides how much of a snapshot is written again.

pub mod compaction;
pub mod index;
pub mod lsm;
pub mod memtable;
pub mod merge;
pub mod section;
pub mod totals;
