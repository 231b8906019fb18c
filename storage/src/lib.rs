//! The durable state of a Raft peer: its log, term, vote and snapshot.
//!
//! The trait [`Persister`] has two implementations, which pass the same test suite:
//! [`DiskPersister`], a segmented write-ahead log with memory-mapped snapshots, and
//! [`MemoryPersister`], for simulations. `docs/internals/wal-format.md` and
//! `docs/internals/snapshot-format.md` describe the files.
//!
//! Indexes, terms and votes are only numbers here: this crate knows nothing about Raft roles or
//! elections. On disk, the log is only appended to, and a change is reported as successful only
//! after it has been synced. After a failed write or sync of the log, a persister rejects all
//! further changes.
//!
//! ```
//! use oarlock_storage::{
//!     Batch, DiskOptions, DiskPersister, Entry, EntryId, HardState, Persister, SnapshotMeta,
//! };
//!
//! # fn main() -> Result<(), oarlock_storage::StorageError> {
//! # let dir = tempfile::tempdir().expect("a temporary directory");
//! # let dir = dir.path();
//! let mut persister = DiskPersister::open(dir, DiskOptions::new(1))?;
//! assert!(persister.load().entries.is_empty());
//!
//! // One batch, one sync: once this returns, the batch survives any crash.
//! persister.persist(&Batch {
//!     hard_state: Some(HardState { current_term: 1, voted_for: Some(1) }),
//!     entries: vec![Entry { id: EntryId::new(1, 1), tag: 0, data: b"x = 1".as_slice().into() }],
//!     ..Batch::default()
//! })?;
//!
//! // Any thread may stage a snapshot. Saving it replaces the entries that it covers.
//! let meta = SnapshotMeta { last_included: EntryId::new(1, 1), ..SnapshotMeta::default() };
//! let staged = persister.snapshot_stage().write_all(meta, b"{x: 1}")?;
//! persister.save_state_and_snapshot(&Batch::default(), staged)?;
//! drop(persister);
//!
//! let found = DiskPersister::open(dir, DiskOptions::new(1))?.load();
//! assert_eq!(found.hard_state.current_term, 1);
//! assert_eq!(*found.snapshot.expect("it was saved").bytes(), *b"{x: 1}");
//! # Ok(())
//! # }
//! ```
//!
//! Items marked `#[doc(hidden)]` exist for Oarlock's other crates, and are not part of the public
//! API.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod bytes;
mod compaction;
mod disk;
mod entry;
mod error;
mod format;
mod fs;
pub mod inspect;
mod log_shape;
mod memory;
mod payload;
mod persister;
mod snapshot;
mod storage_id;
#[cfg(test)]
mod tests;

pub use bytes::SnapshotBytes;
#[doc(hidden)]
pub use compaction::{Compaction, CompactionWriter};
#[doc(hidden)]
pub use disk::bootstrap_permit::BootstrapPermit;
#[doc(hidden)]
pub use disk::directory::{DISCOVERY_FILE, SET_ASIDE_PREFIX};
pub use disk::{DiskOptions, DiskPersister};
pub use entry::{Entry, EntryId, HardState};
pub use error::StorageError;
pub use format::Identity;
#[cfg(any(test, feature = "simulation"))]
#[doc(hidden)]
pub use fs::simulation::disk::{Fault as SimFault, SimFs, Unmade as SimUnmade};
#[cfg(any(test, feature = "power-cut"))]
pub use fs::simulation::power_cut::PowerCut;
pub use memory::{MemoryPersister, MemoryRoom};
pub use payload::Payload;
#[doc(hidden)]
pub use persister::Scrubber;
pub use persister::{
    Batch, Persister, Recovered, SnapshotStage, SnapshotWriter, Spill, StagedSnapshot,
};
pub use snapshot::{Snapshot, SnapshotFile, SnapshotMeta};
pub use storage_id::StorageId;
