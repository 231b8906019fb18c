//! What the snapshot thread is to do.

use oarlock_storage::SnapshotMeta;

use crate::replicated::state_machine::Frozen;
use crate::rules::SnapshotReason;

/// What the snapshot thread is to do.
pub(crate) enum Job {
    /// Write this snapshot, and make it current.
    Write(FrozenState),
    /// Drop this, which takes long.
    Drop(Box<dyn Send>),
}

/// A state that the applier froze.
pub(crate) struct FrozenState {
    pub(crate) meta: SnapshotMeta,
    pub(crate) why: SnapshotReason,
    pub(crate) state: Box<dyn Frozen>,
}
