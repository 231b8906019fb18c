//! The reports that nodes exchange to find their cluster, and the result of one round of requests.
//!
//! Reports travel as JSON, so that a later version may add fields. The `serde(rename)` attributes give the
//! released names of fields, which other versions send and which are stored on disk. They must not change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The random id of a directory. A directory that is wiped or set aside gets another.
pub(super) type DirectoryId = u64;

/// A node's identity: its cluster id and its node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeIdentity {
    pub(super) cluster: u64,
    pub(super) node: u64,
}

/// A proposal that lists the directories which bootstrap a cluster. Proposals are ordered by ballot number first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Proposal {
    pub(super) ballot: u64,
    /// The address and directory id of each initial member. The first gets node id 1, the second node id 2, and so on.
    pub(super) founders: Vec<(String, DirectoryId)>,
}

impl Proposal {
    /// The id of the proposed cluster: a hash of the ballot number and of the initial members' random directory ids. It
    /// is below 2^53.
    pub(super) fn cluster(&self) -> u64 {
        const ODD_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

        let mix = |sum: u64, (_, id): &(String, u64)| (sum ^ id).wrapping_mul(ODD_MULTIPLIER);
        1 << 52 | self.founders.iter().fold(self.ballot, mix) >> 12
    }

    /// The cluster id and node id that this proposal assigns to `directory`.
    pub(super) fn identity_of(&self, directory: DirectoryId) -> Option<NodeIdentity> {
        let (node, _) = (1..).zip(&self.founders).find(|(_, (_, id))| *id == directory)?;
        Some(NodeIdentity { cluster: self.cluster(), node })
    }

    pub(super) fn has(&self, directory: DirectoryId) -> bool {
        self.founders.iter().any(|(_, id)| *id == directory)
    }
}

/// The discovery state of a data directory: the bootstrap proposals that it has accepted, and its identity. A change is
/// written to disk before any other node learns of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DurableState {
    pub(super) directory: DirectoryId,
    /// The proposals that the directory has accepted, in ascending order.
    #[serde(rename = "agreed")]
    pub(super) accepted: Vec<Proposal>,
    /// The cluster that the directory has seen in its list, and wants to join.
    #[serde(rename = "wants")]
    pub(super) joining: Option<u64>,
    /// `None` while the directory is empty. Once set, it never changes.
    #[serde(rename = "place")]
    pub(super) identity: Option<NodeIdentity>,
    /// Whether an operator removed the node that last ran in this directory. If so, the node may rejoin only if a
    /// current member lists its address. Its own member list is not enough, because that list may be stale.
    #[serde(default)]
    pub(super) was_removed_by_hand: bool,
}

impl DurableState {
    /// The proposal from which this directory got its identity. `None` if it has no identity yet, or joined an existing
    /// cluster.
    pub(super) fn founded(&self) -> Option<&Proposal> {
        let identity = self.identity?;
        self.accepted.iter().find(|proposal| proposal.identity_of(self.directory) == Some(identity))
    }

    /// The cluster that this directory belongs to, or wants to join.
    pub(super) fn cluster(&self) -> Option<u64> {
        self.identity.map(|identity| identity.cluster).or(self.joining)
    }
}

/// The membership decisions that only a leader reports. All of them are committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeaderDecisions {
    /// The node ids of the learners that this leader has added for empty directories.
    #[serde(rename = "numbers")]
    pub(super) assigned_ids: BTreeMap<DirectoryId, u64>,
    /// The removed nodes that no group needs any more.
    pub(super) released: BTreeSet<u64>,
    /// The feature level that a new node must support.
    pub(super) level: u32,
}

/// The state that a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    #[serde(rename = "standing")]
    pub(super) state: DurableState,
    /// The node's addresses as a configuration stores them: `peer` or `peer/client`.
    pub(super) address: String,
    /// The peer addresses in the node's list. `None` if its last look-up has failed.
    pub(super) listed: Option<BTreeSet<String>>,
    /// How many nodes it expects.
    pub(super) expect: usize,
    /// The highest feature level that it supports.
    pub(super) level: u32,
    /// The peer address of its leader.
    pub(super) leader: Option<String>,
    #[serde(rename = "rulings")]
    pub(super) decisions: Option<LeaderDecisions>,
    /// Whether the node asks not to be added to the cluster, because it has not found its own address in the member
    /// list.
    pub(super) stays_out: bool,
    /// Whether the node is still starting, and has not yet determined whether it may serve.
    pub(super) is_starting: bool,
}

/// The reports received in one round, by the peer address that was asked.
pub(super) type Replies = BTreeMap<String, Report>;

/// The peer address in `peer` or `peer/client`.
pub(super) fn peer_of(address: &str) -> &str {
    address.split_once('/').map_or(address, |(peer, _)| peer)
}
