//! The log-structured merge (LSM) tree that stores the records.
//!
//! Recent writes are in memtables. Older records are in sorted *sections*, which are read in place from the
//! memory-mapped files of the latest Raft snapshot. Each snapshot file usually holds one section. Such a file
//! corresponds to the sorted string table (SST) of other LSM stores. A section consists of blocks, each with an index
//! and a Bloom filter.
//!
//! To start a snapshot, the applier only freezes the memtable, which takes the same short time whatever the size of the
//! store. The snapshot thread then writes the frozen memtable as a new file, while the applier continues with a new
//! memtable. For a large state, the snapshot writes nothing else, and keeps the older files as they are.
//!
//! - `memtable`: the newest writes, in memory, with a `key_map` for each space (see `key`).
//! - [`section`]: older writes, which are read in place from the last snapshot, through an `index`.
//! - `merge`: iterates over several tables as if they were one.
//! - `fetch_ahead`: prefetches several keys, so that their CPU cache misses overlap.
//! - `gaps`: skips runs of tombstones.
//! - `older`: the immutable tables, which are the frozen memtables and the sections.
//! - [`lsm`]: the tree, which combines all tables.
//! - `view`: a point-in-time view of the records, from which a digest is computed.
//! - [`totals`]: the counts of records and bytes.
//! - [`compaction`]: decides which files of a snapshot are rewritten.
//! - `section_compaction`: compacts those files in the background.
//! - `compaction_filter`: finds the records that later files have replaced.

pub(crate) mod ahead;
pub mod compaction;
mod compaction_filter;
pub(crate) mod fetch_ahead;
mod gaps;
mod index;
mod key_map;
pub mod lsm;
mod memtable;
mod merge;
mod older;
pub mod section;
mod section_compaction;
pub mod totals;
pub mod view;

pub use older::OlderTables;
