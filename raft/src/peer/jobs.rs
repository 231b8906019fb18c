//! The jobs that the applier gives to the snapshot thread and to the verifier.

use oarlock_storage::SnapshotMeta;

use crate::comparison::Round;
use crate::digest::StateView;
use crate::replicated::state_machine::Frozen;
use crate::rules::SnapshotReason;

/// One job of the snapshot thread.
pub(crate) enum Job {
    /// Write this snapshot, and make it current.
    Write(FrozenState),
    /// Drop this large value, which would take too long on the applier.
    Drop(Box<dyn Send>),
    /// Drop all compactions, because a leader's snapshot has replaced their files.
    DropCompactions,
}

/// A state that the applier froze.
pub(crate) struct FrozenState {
    pub(crate) meta: SnapshotMeta,
    pub(crate) why: SnapshotReason,
    pub(crate) state: Box<dyn Frozen>,
}

/// A view that the applier took, for the verifier to digest.
pub(crate) struct TakenView {
    pub(crate) round: Round,
    pub(crate) view: Box<dyn StateView>,
}
