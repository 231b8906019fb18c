//! The file `VOTE`, which holds a second copy of the hard state (the current term and vote).
//!
//! A lost log entry can be fetched from another node, but a lost vote cannot, and a node that
//! forgets its vote could vote twice in one term. With the log alone, a last batch that the disk
//! has lost looks the same as one that was never written. The second copy closes that gap.
//!
//! A new hard state is synced to the log first, then synced to this file, and only then
//! acknowledged. The copy in this file, called a *slot*, also records the number of the log batch
//! with the first copy. Because of the order of the writes, a valid slot proves that this batch was
//! durable.
//!
//! If that batch is the last one and is missing or corrupt, recovery rebuilds it from the slot,
//! provided that it contained only the hard state. If it contained more, recovery fails.
//!
//! The file has two slots in separate disk blocks, which are written alternately. A torn write of a
//! new state can therefore destroy only the older of the two stored states. Recovery rewrites the
//! newer slot in place, but only after it has made the same state durable in the log.

use super::files::{File, Files};
use crate::format::{BlockError, Generation, Identity, SLOT_BYTES, SLOT_STRIDE, VoteSlot, is_zero};
use crate::fs::OpenMode;
use crate::{HardState, StorageError};

/// The file's name.
pub(crate) const VOTE: &str = "VOTE";
const FILE_BYTES: usize = 2 * SLOT_STRIDE;

/// Reads both slots, and returns the valid one with the newer hard state, if any. A corrupt slot is
/// not an error, because the log has the same state and recovery rewrites the slot.
pub(crate) fn read(files: &Files) -> Result<Option<VoteSlot>, StorageError> {
    let Some(bytes) = files.read_small(VOTE, FILE_BYTES as u64)? else { return Ok(None) };
    let mut newest: Option<VoteSlot> = None;
    for (i, slot) in bytes.chunks(SLOT_STRIDE).enumerate() {
        let slot = &slot[..SLOT_BYTES.min(slot.len())];
        match VoteSlot::decode(slot) {
            Ok(slot) => {
                newest = newest.into_iter().chain([slot]).max_by_key(|slot| slot.generation);
            }
            Err(BlockError::Newer(major)) => {
                return Err(files.foreign(VOTE, BlockError::Newer(major).to_string()));
            }
            Err(BlockError::Damaged) if is_zero(slot) => {}
            Err(BlockError::Damaged) => {
                log::warn!(
                    "{}: slot {i} is damaged; using the term and vote that the log records",
                    files.path(VOTE).display()
                );
            }
        }
    }
    Ok(newest)
}

/// The file, open for writing.
pub(crate) struct VoteFile {
    file: File,
    identity: Identity,
}

impl VoteFile {
    /// Opens the file, and recreates it if it is missing or has the wrong length. The caller syncs
    /// the directory.
    pub(crate) fn open(files: &Files, identity: Identity) -> Result<Self, StorageError> {
        let len = files.open_existing(VOTE)?.map(|file| file.len()).transpose()?;
        if len != Some(FILE_BYTES as u64) {
            files.write_atomically(VOTE, &[0; FILE_BYTES])?;
        }
        Ok(Self { file: files.open(VOTE, OpenMode::Write)?, identity })
    }

    /// Durably writes `hard_state` over the older slot. `batch` is the number of the log batch that
    /// contains the same hard state, and that batch must already be durable. `alone` says that the
    /// batch contains nothing else.
    pub(crate) fn write(
        &self,
        (generation, hard_state): (Generation, HardState),
        (batch, alone): (u64, bool),
    ) -> Result<(), StorageError> {
        let slot = VoteSlot { identity: self.identity, generation, hard_state, batch, alone };
        self.file.write_at(&slot.encode(), (generation.0 % 2) * SLOT_STRIDE as u64)?;
        self.file.sync()
    }
}
