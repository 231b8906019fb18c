//! A peer's knowledge of storage ids and of its cluster's bootstrap. The rules that use it are in
//! `rules/storage_identity.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use oarlock_rpc_core::Reception;
use oarlock_storage::StorageId;

use crate::peer_header::{LastAcknowledged, VoterSet};
use crate::types::PeerId;

/// This peer's storage id, and what it has learned about other peers' since it started.
#[derive(Debug, Default)]
pub(crate) struct StorageIdentity {
    pub(crate) storage_id: StorageId,
    /// The storage id in each peer's latest reply.
    pub(crate) peer_storage_ids: BTreeMap<PeerId, StorageId>,
    /// The state that each peer last acknowledged to this process.
    pub(crate) last_acknowledged: BTreeMap<PeerId, LastAcknowledged>,
    /// The storage ids that this peer saw while it was in term 0, before any configuration could
    /// have recorded its own id.
    pub(crate) met_early: BTreeMap<PeerId, StorageId>,
    /// Whether a majority granted pre-votes to this peer's empty log, but the bootstrap needs the
    /// votes of all initial voters.
    pub(crate) needs_all_initial_voters: bool,
    /// The check for a rolled-back data directory, while it runs.
    pub(crate) rollback_check: Option<RollbackCheck>,
    /// Until when this leader delays the steps of the bootstrap for voters that have not replied.
    pub(crate) bootstrap_wait_until: Option<Instant>,
    /// A peer that reported a bootstrapped cluster while this peer's log was empty, and that
    /// cluster's voters.
    pub(crate) bootstrapped_by: Option<(PeerId, VoterSet)>,
    /// A peer that belongs to a separately bootstrapped cluster, and that cluster's voters.
    pub(crate) foreign_peer: Option<(PeerId, VoterSet)>,
    /// The members whose latest connection attempt is pending or was accepted, so that they may
    /// still reply.
    pub(crate) listening: BTreeSet<PeerId>,
    /// The members that have refused this peer's connection, and have not accepted one since.
    pub(crate) refusals: BTreeMap<PeerId, Reception>,
}

/// A freshly started peer asks the voters what it last acknowledged to them, to find out whether
/// its data directory was rolled back.
#[derive(Debug)]
pub(crate) struct RollbackCheck {
    /// The voters that have not replied yet.
    pub(crate) unheard: BTreeSet<PeerId>,
    /// When to ask them again.
    pub(crate) ask_at: Instant,
    /// When to give up.
    pub(crate) until: Instant,
}
