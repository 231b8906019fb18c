//! The members of a cluster. Every majority is computed from this one type.
//!
//! Configurations are stored in log entries and snapshots, so every format that was ever released
//! must remain readable. `rules/membership.rs` describes how a cluster moves from one configuration
//! to the next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oarlock_rpc_core::codec::{self, CodecError, Wire};
use oarlock_storage::{Entry, EntryId, SnapshotMeta, StorageId};
use serde::{Deserialize, Serialize};

use crate::mistake;
use crate::types::{EntryKind, PeerId, Term};

/// The members of a cluster, and their addresses (section 6).
///
/// There is one set of voters, or two during a change (*joint consensus*); then a decision needs a
/// majority of each set. Learners receive the log but count in no majority. A value is immutable: a
/// membership change appends a new configuration to the log.
///
/// Invariants, checked on decoding:
/// 1. A learner is in neither set of voters.
/// 2. The new set of voters is empty only if there are no members at all.
/// 3. Only members have addresses, only voters have storage ids, and no member is retired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "simulation", derive(Hash))]
pub struct Configuration {
    voters: BTreeSet<PeerId>,
    /// The voters before the change that is under way; empty when none is.
    outgoing: BTreeSet<PeerId>,
    learners: BTreeSet<PeerId>,
    /// The members' addresses. Only [`Connect`](crate::Connect) interprets them.
    addresses: BTreeMap<PeerId, String>,
    /// Former voters, and retired learners. Their ids are never given to other peers.
    retired: BTreeSet<PeerId>,
    /// The recorded storage id of each voter that a leader has heard from. A storage id is a random
    /// number that identifies a data directory. A voter counts in a majority only while it runs
    /// with the recorded directory (`rules/storage_identity.rs`).
    #[serde(rename = "seats")]
    storage_ids: BTreeMap<PeerId, StorageId>,
    #[serde(rename = "founding")]
    bootstrap: Bootstrap,
}

impl Wire for Configuration {
    /// Schema 1 had no addresses and no retired members; schema 2 had no storage ids.
    const SCHEMA: u8 = 3;
}

/// Identifies a cluster's bootstrap, and says whether the bootstrap is complete. The bootstrap is
/// the first formation of the cluster from peers with empty logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Bootstrap {
    /// A number that identifies the bootstrap: the storage id of the cluster's first leader. It is
    /// 0 before the bootstrap begins, and in clusters that Oarlock 0.1 created.
    number: u64,
    /// Whether the first leader's first entry is committed.
    is_done: bool,
}

impl Bootstrap {
    /// The value for all clusters of Oarlock 0.1, which did not record their bootstrap.
    const LEGACY: Self = Self { number: 0, is_done: true };

    /// The bootstrap that a first leader with this storage id begins.
    pub(crate) fn begun(storage_id: StorageId) -> Self {
        Self { number: storage_id.0, is_done: false }
    }

    pub(crate) fn done(self) -> Self {
        Self { is_done: true, ..self }
    }

    pub(crate) fn is_done(self) -> bool {
        self.is_done
    }

    /// The bootstrap's number, once it is complete. An incomplete bootstrap may still be replaced by another one.
    pub(crate) fn final_number(self) -> Option<u64> {
        self.is_done.then_some(self.number)
    }

    /// Whether the two bootstraps have both begun, and are different ones.
    pub(crate) fn differs_from(self, other: Self) -> bool {
        let none = Self::default();
        self.number != other.number && self != none && other != none
    }

    /// Whether the two bootstraps are different and both complete, so that both clusters may hold
    /// acknowledged writes.
    pub(crate) fn is_separate_cluster_from(self, other: Self) -> bool {
        self.differs_from(other) && self.is_done && other.is_done
    }
}

/// A configuration as Oarlock 0.1 wrote it.
#[derive(Serialize, Deserialize)]
struct ConfigurationV2 {
    voters: BTreeSet<PeerId>,
    outgoing: BTreeSet<PeerId>,
    learners: BTreeSet<PeerId>,
    addresses: BTreeMap<PeerId, String>,
    retired: BTreeSet<PeerId>,
}

impl Wire for ConfigurationV2 {
    const SCHEMA: u8 = 2;
}

impl From<ConfigurationV2> for Configuration {
    fn from(former: ConfigurationV2) -> Self {
        let ConfigurationV2 { voters, outgoing, learners, addresses, retired } = former;
        let storage_ids = BTreeMap::new();
        let bootstrap = Bootstrap::LEGACY;
        Self { voters, outgoing, learners, addresses, retired, storage_ids, bootstrap }
    }
}

/// The most members a configuration may have.
pub(crate) const MEMBERS_MAX: usize = 64;
/// The longest address, in bytes.
pub(crate) const ADDRESS_BYTES_MAX: usize = 512;

impl Configuration {
    /// A configuration of `voters` alone, without addresses.
    pub fn of_voters(voters: impl IntoIterator<Item = PeerId>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    /// A configuration of voters alone, at these addresses.
    pub fn of_voters_at(addresses: BTreeMap<PeerId, String>) -> Self {
        Self { voters: addresses.keys().copied().collect(), addresses, ..Self::default() }
    }

    /// Whether `peer` counts in a majority.
    pub fn is_voter(&self, peer: PeerId) -> bool {
        self.voters.contains(&peer) || self.outgoing.contains(&peer)
    }

    /// Whether `peer` receives the log without counting in a majority.
    pub fn is_learner(&self, peer: PeerId) -> bool {
        self.learners.contains(&peer)
    }

    /// Whether `peer` receives the log.
    pub fn is_member(&self, peer: PeerId) -> bool {
        self.is_voter(peer) || self.is_learner(peer)
    }

    /// Whether the id `peer` is retired: it belonged to a voter that has been removed, or to a
    /// learner that was removed permanently.
    pub fn is_retired(&self, peer: PeerId) -> bool {
        self.retired.contains(&peer)
    }

    /// A number that distinguishes this cluster from another that was bootstrapped with the same
    /// members.
    #[doc(hidden)]
    pub fn bootstrap_number(&self) -> u64 {
        self.bootstrap.number
    }

    /// Whether a change of voters is under way: then there are two sets of them.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The voters; those after the change, if one is under way.
    pub fn voters(&self) -> &BTreeSet<PeerId> {
        &self.voters
    }

    /// The voters before the change that is under way; empty when none is.
    pub fn outgoing(&self) -> &BTreeSet<PeerId> {
        &self.outgoing
    }

    /// The learners.
    pub fn learners(&self) -> &BTreeSet<PeerId> {
        &self.learners
    }

    /// The ids that are never used again: those of all former voters, and of the learners that were
    /// removed permanently.
    pub fn retired(&self) -> &BTreeSet<PeerId> {
        &self.retired
    }

    /// An id that no member has or had.
    pub fn unused_id(&self) -> PeerId {
        let greatest = self.members().last().max(self.retired.last()).map_or(0, |peer| peer.0);
        PeerId(greatest + 1)
    }

    /// The address of `peer`, if the configuration has one.
    pub fn address(&self, peer: PeerId) -> Option<&str> {
        self.addresses.get(&peer).map(String::as_str)
    }

    /// Every member, learners included, in order.
    pub fn members(&self) -> BTreeSet<PeerId> {
        self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied().collect()
    }

    /// Whether `agrees` holds for a majority of the voters (of each set of them).
    pub fn has_majority(&self, agrees: impl Fn(PeerId) -> bool) -> bool {
        let count = |set: &BTreeSet<PeerId>| set.iter().filter(|&&peer| agrees(peer)).count();
        self.voter_sets().all(|set| count(set) > set.len() / 2)
    }

    /// The greatest value that a majority (of each set of voters) has reached.
    ///
    /// For example, if three voters have the log up to the indexes 5, 7 and 9, the result is 7.
    pub fn majority_value<V: Ord + Copy + Default>(&self, value: impl Fn(PeerId) -> V) -> V {
        let reached = |set: &BTreeSet<PeerId>| {
            let mut values: Vec<V> = set.iter().map(|&p| value(p)).collect();
            values.sort_unstable();
            // Of n values in ascending order, a majority is at or above position (n - 1) / 2.
            values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or_default()
        };
        self.voter_sets().map(reached).min().unwrap_or_default()
    }

    /// This configuration with `peer` as a learner at `address`.
    pub(crate) fn with_learner(&self, peer: PeerId, address: String) -> Self {
        assert!(!self.is_member(peer), "S{peer} is a member already");
        let mut next = self.clone();
        next.learners.insert(peer);
        next.addresses.insert(peer, address);
        next
    }

    /// This configuration with the learner `peer` retired.
    pub(crate) fn with_retired_learner(&self, peer: PeerId) -> Self {
        assert!(self.is_learner(peer), "S{peer} is no learner");
        let mut next = self.clone();
        next.learners.remove(&peer);
        next.retired.insert(peer);
        next.forget_non_members();
        next
    }

    /// This configuration with the member `peer` at another `address`.
    pub(crate) fn with_address(&self, peer: PeerId, address: String) -> Self {
        assert!(self.is_member(peer), "S{peer} is no member");
        let mut next = self.clone();
        next.addresses.insert(peer, address);
        next
    }

    /// The first step of a change of voters: the joint configuration, in which decisions need a
    /// majority of the present voters and a majority of `voters`.
    ///
    /// All `voters` must be members already. Learners in `leave` are dropped at once.
    pub(crate) fn joint(&self, voters: BTreeSet<PeerId>, leave: &BTreeSet<PeerId>) -> Self {
        assert!(!self.is_joint(), "a change is under way: {self:?}");
        assert!(voters.iter().all(|&peer| self.is_member(peer)), "{voters:?} in {self:?}");
        let learners = self.learners.iter().filter(|p| !voters.contains(p) && !leave.contains(p));
        let mut next = self.clone();
        next.learners = learners.copied().collect();
        if voters != self.voters {
            next.outgoing = std::mem::replace(&mut next.voters, voters);
        }
        next.forget_non_members();
        next
    }

    /// The second step of a change: the new voters alone. The voters that left are retired.
    pub(crate) fn settled(&self) -> Self {
        let mut next = self.clone();
        next.retired.extend(self.outgoing.difference(&self.voters));
        next.outgoing.clear();
        next.forget_non_members();
        next
    }

    /// Drops the addresses of non-members and the storage ids of non-voters.
    fn forget_non_members(&mut self) {
        let members = self.members();
        self.addresses.retain(|peer, _| members.contains(peer));
        let voters = &self.voters;
        let outgoing = &self.outgoing;
        self.storage_ids.retain(|peer, _| voters.contains(peer) || outgoing.contains(peer));
    }

    pub(crate) fn bootstrap(&self) -> Bootstrap {
        self.bootstrap
    }

    pub(crate) fn with_bootstrap(&self, bootstrap: Bootstrap) -> Self {
        Self { bootstrap, ..self.clone() }
    }

    /// Whether `peer` is a voter without a recorded storage id, in a configuration that has
    /// recorded the storage ids of other voters.
    pub(crate) fn lacks_recorded_storage_id(&self, peer: PeerId) -> bool {
        self.has_storage_ids() && self.is_voter(peer) && !self.storage_ids.contains_key(&peer)
    }

    /// This configuration with `storage_ids` recorded for the voters that have none yet.
    pub(crate) fn with_storage_ids(&self, storage_ids: &BTreeMap<PeerId, StorageId>) -> Self {
        let mut next = self.clone();
        for (&peer, &storage_id) in storage_ids.iter().filter(|(peer, _)| self.is_voter(**peer)) {
            next.storage_ids.entry(peer).or_insert(storage_id);
        }
        next
    }

    /// Whether any voter's storage id is recorded.
    pub(crate) fn has_storage_ids(&self) -> bool {
        !self.storage_ids.is_empty()
    }

    /// Whether every voter's storage id is recorded.
    #[cfg(feature = "simulation")]
    pub(crate) fn has_all_storage_ids(&self) -> bool {
        self.voters.iter().chain(&self.outgoing).all(|peer| self.storage_ids.contains_key(peer))
    }

    /// Whether `peer` is a voter and `storage_id` is the one recorded for it.
    pub(crate) fn has_storage_id(&self, peer: PeerId, storage_id: StorageId) -> bool {
        self.is_voter(peer) && self.storage_ids.get(&peer) == Some(&storage_id)
    }

    /// Whether `storage_id` may be recorded for `peer`. The peer must be a voter without a recorded
    /// id, and the id must not reveal that the peer's original data directory has been replaced.
    ///
    /// The id reveals a replacement in a cluster whose bootstrap recorded no ids. None of its original
    /// directories has a stored id, so a directory that has one must have replaced a lost one.
    pub(crate) fn may_record_storage_id(&self, peer: PeerId, storage_id: StorageId) -> bool {
        let is_of_same_version = storage_id.is_former() == (self.bootstrap == Bootstrap::LEGACY);
        self.is_voter(peer) && !self.storage_ids.contains_key(&peer) && is_of_same_version
    }

    /// The sets of voters: two in a joint configuration, and otherwise one. A decision needs a
    /// majority of each set. An empty set has no majority.
    fn voter_sets(&self) -> impl Iterator<Item = &BTreeSet<PeerId>> {
        let outgoing = self.is_joint() && !mistake!(CountsNewVotersOnly);
        std::iter::once(&self.voters).chain(outgoing.then_some(&self.outgoing))
    }

    /// The encoded form, as stored in the log and in snapshots.
    pub(crate) fn encode(&self) -> Arc<[u8]> {
        codec::encode(self).expect("the members and their addresses are bounded").into()
    }

    /// Decodes a configuration, and checks the type's numbered invariants.
    #[doc(hidden)]
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let decoded: Self = if bytes.first() == Some(&ConfigurationV2::SCHEMA) {
            codec::decode::<ConfigurationV2>(bytes)?.into()
        } else {
            codec::decode(bytes)?
        };
        if decoded.is_consistent() {
            return Ok(decoded);
        }
        let type_name = std::any::type_name::<Self>();
        Err(CodecError::Malformed { type_name, reason: "its members contradict each other".into() })
    }

    fn is_consistent(&self) -> bool {
        let members = self.members();
        let no_learner_votes = self.learners.iter().all(|&peer| !self.is_voter(peer));
        let has_voters = !self.voters.is_empty() || members.is_empty();
        let addresses_are_of_members = self.addresses.keys().all(|peer| members.contains(peer));
        let storage_ids_are_of_voters = self.storage_ids.keys().all(|&peer| self.is_voter(peer));

        no_learner_votes
            && has_voters
            && addresses_are_of_members
            && storage_ids_are_of_voters
            && self.retired.is_disjoint(&members)
    }
}

/// Formats as `{1,2,3}`, or during a change as `{1,2,4}&{1,2,3} learners {5}`.
impl std::fmt::Display for Configuration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = |set: &BTreeSet<PeerId>| {
            set.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
        };
        write!(f, "{{{}}}", list(&self.voters))?;
        if self.is_joint() {
            write!(f, "&{{{}}}", list(&self.outgoing))?;
        }
        if !self.learners.is_empty() {
            write!(f, " learners {{{}}}", list(&self.learners))?;
        }
        Ok(())
    }
}

/// Why [`first_of_new_cluster`] failed.
#[derive(Debug, thiserror::Error)]
pub enum NewClusterError {
    /// This build cannot decode the old cluster's configuration.
    #[error("the members of the old cluster cannot be read: {0}; use a build that knows them")]
    Configuration(#[from] CodecError),
    /// The new node's id was used in the old cluster.
    #[error(
        "node {peer} was a member of the old cluster, and an id is never used again; {unused} is free"
    )]
    Known {
        /// The id.
        peer: PeerId,
        /// An id that no member ever had.
        unused: PeerId,
    },
}

/// Makes the entry that turns the log of node `former` into the log of a new cluster.
///
/// The entry follows `snapshot` and `entries`, in term `current_term + 1`. Its configuration has
/// `first` at `address` as the only member, and retires all former members. Call
/// [`adopt_history`] next.
pub fn first_of_new_cluster(
    (former, current_term): (PeerId, Term),
    snapshot: Option<&SnapshotMeta>,
    entries: &[Entry],
    (first, address): (PeerId, String),
) -> Result<Entry, NewClusterError> {
    let is_configuration =
        |entry: &&Entry| EntryKind::from_tag(entry.tag) == Some(EntryKind::Configuration);
    let last = entries.iter().rfind(is_configuration).map(|entry| &*entry.data);
    let encoded = last.or(snapshot.map(|meta| &*meta.configuration));
    let old = encoded.map_or(Ok(Configuration::of_voters([former])), Configuration::decode)?;
    if old.is_member(first) || old.is_retired(first) {
        return Err(NewClusterError::Known { peer: first, unused: old.unused_id() });
    }

    let new = Configuration {
        retired: &old.members() | &old.retired,
        // The caller creates the new data directory next. Its storage id is recorded when the node
        // starts.
        bootstrap: Bootstrap::begun(StorageId::of_new()).done(),
        ..Configuration::of_voters_at(BTreeMap::from([(first, address)]))
    };
    let base = snapshot.map_or(EntryId::default(), |meta| meta.last_included);
    let last = entries.last().map_or(base, |entry| entry.id);
    let id = EntryId::new(last.index + 1, current_term + 1);
    Ok(Entry { id, tag: EntryKind::Configuration.tag(), data: new.encode().into() })
}

/// Replaces every configuration in `snapshot` and `entries` by the configuration in the entry
/// `first`, which [`first_of_new_cluster`] has returned.
///
/// A peer that joins the new cluster receives the snapshot and the old entries before it receives
/// `first`. If they still held the old configurations, the peer would consider itself part of the
/// old cluster. It would connect to the old members, and ignore its new leader from then on.
pub fn adopt_history(first: &Entry, snapshot: Option<&mut SnapshotMeta>, entries: &mut [Entry]) {
    if let Some(meta) = snapshot {
        meta.configuration = (*first.data).into();
    }
    for entry in entries.iter_mut().filter(|entry| entry.tag == first.tag) {
        entry.data = first.data.clone();
    }
}

#[cfg(test)]
mod tests;
