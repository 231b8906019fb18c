//! A peer's knowledge of storage ids and of its cluster's bootstrap. The rules that use it are in
//! `rules/storage_identity.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use oarlock_rpc_core::Reception;
use oarlock_storage::StorageId;

use crate::peer_header::{LastAcknowledged, VoterSet};
use crate::types::PeerId;

/// This peer's storage id, which identifies its data directory, and what the peer has learned about
/// the other peers' storage ids since it started.
#[derive(Clone, Debug, Default)]
pub(crate) struct StorageIdentity {
    pub(crate) storage_id: StorageId,
    /// The storage id in each peer's latest reply.
    pub(crate) peer_storage_ids: BTreeMap<PeerId, StorageId>,
    /// The state that each peer last acknowledged to this process.
    pub(crate) last_acknowledged: BTreeMap<PeerId, LastAcknowledged>,
    /// The other peers' storage ids, as this peer saw them while it was still in term 0. At that
    /// time, no configuration could have recorded this peer's own id. A bootstrap may proceed with
    /// a mere majority only if the voters of that majority are listed here.
    pub(crate) met_early: BTreeMap<PeerId, StorageId>,
    /// Whether this peer, with an empty log, got pre-votes from a majority but could not proceed,
    /// because the bootstrap needs the votes of all initial voters. This is reported to the
    /// operator.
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

/// The state of the check for a rolled-back data directory. A peer that has just started asks the
/// voters what it last acknowledged to them. If its disk has less than that, the directory has been
/// replaced by an older copy.
#[derive(Clone, Debug, Hash)]
pub(crate) struct RollbackCheck {
    /// The voters that have not replied yet.
    pub(crate) unheard: BTreeSet<PeerId>,
    /// When to ask them again.
    pub(crate) ask_at: Instant,
    /// When to give up.
    pub(crate) until: Instant,
}
