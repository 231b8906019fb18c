//! What a peer knows of directories, and of clusters that were founded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use oarlock_storage::StorageId;

use crate::peer_header::{LastAcknowledged, VoterSet};
use crate::types::PeerId;

/// What this peer knows of directories: its own, and those of others.
#[derive(Debug, Default)]
pub(crate) struct StorageIdentity {
    pub(crate) storage_id: StorageId,
    /// The directory that each peer answered from last.
    pub(crate) heard: BTreeMap<PeerId, StorageId>,
    /// What others told this process.
    pub(crate) last_acknowledged: BTreeMap<PeerId, LastAcknowledged>,
    /// The directories that this peer met before its first term, while it could not have a seat.
    pub(crate) met_early: BTreeMap<PeerId, StorageId>,
    /// Whether a majority voted for this peer's empty log, and that was not enough.
    pub(crate) needs_all_initial_voters: bool,
    pub(crate) rollback_check: Option<RollbackCheck>,
    /// Until when this leader waits for all voters before each step of the founding.
    pub(crate) bootstrap_wait_until: Option<Instant>,
    /// The peer that knows of a founded cluster, while this one has an empty log.
    pub(crate) bootstrapped_by: Option<(PeerId, VoterSet)>,
    /// The peer that is of a cluster founded apart.
    pub(crate) apart: Option<(PeerId, VoterSet)>,
}

/// A peer that has just started asks the voters what they remember of it.
#[derive(Debug)]
pub(crate) struct RollbackCheck {
    pub(crate) unheard: BTreeSet<PeerId>,
    pub(crate) ask_at: Instant,
    pub(crate) until: Instant,
}
