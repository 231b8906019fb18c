//! What nodes tell each other to find their cluster, and what one round of questions has found.
//!
//! Reports travel as JSON, so that a later version may add fields.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The random id of a directory. A directory that is wiped or set aside gets another.
pub(super) type DirectoryId = u64;

/// A node's place in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) cluster: u64,
    pub(super) node: u64,
}

/// A proposal of the directories that bootstrap a cluster. Plans are ordered by their ballots first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) ballot: u64,
    /// The nodes' addresses and directories, in the order of their numbers.
    pub(super) founders: Vec<(String, DirectoryId)>,
}

impl Plan {
    /// The id of the planned cluster. It is as random as the directories' ids, and below 2^53.
    pub(super) fn cluster(&self) -> u64 {
        const ODD_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

        let mix = |sum: u64, (_, id): &(String, u64)| (sum ^ id).wrapping_mul(ODD_MULTIPLIER);
        1 << 52 | self.founders.iter().fold(self.ballot, mix) >> 12
    }

    /// The place that this plan gives to `directory`.
    pub(super) fn place_of(&self, directory: DirectoryId) -> Option<Place> {
        let (node, _) = (1..).zip(&self.founders).find(|(_, (_, id))| *id == directory)?;
        Some(Place { cluster: self.cluster(), node })
    }

    pub(super) fn has(&self, directory: DirectoryId) -> bool {
        self.founders.iter().any(|(_, id)| *id == directory)
    }
}

/// What a directory has promised and become. It is on disk before any other node is told of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Standing {
    pub(super) directory: DirectoryId,
    /// The plans that the directory has agreed to, in ascending order.
    pub(super) agreed: Vec<Plan>,
    /// The cluster that the directory has seen in its list, and wants to join.
    pub(super) wants: Option<u64>,
    /// `None` while the directory is empty. A place never changes.
    pub(super) place: Option<Place>,
    /// Whether an operator has removed the node that ran here last. Its own list may be an old one.
    #[serde(default)]
    pub(super) was_removed_by_hand: bool,
}

impl Standing {
    /// The plan by which this directory has its place. A node that has joined later has none.
    pub(super) fn founded(&self) -> Option<&Plan> {
        let place = self.place?;
        self.agreed.iter().find(|plan| plan.place_of(self.directory) == Some(place))
    }

    /// The cluster that this directory belongs to, or wants to join.
    pub(super) fn cluster(&self) -> Option<u64> {
        self.place.map(|place| place.cluster).or(self.wants)
    }
}

/// What only a leader knows. All of it is committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rulings {
    /// The numbers of the learners that this leader has added for empty directories.
    pub(super) numbers: BTreeMap<DirectoryId, u64>,
    /// The removed nodes that no group needs any more.
    pub(super) released: BTreeSet<u64>,
    /// The level that a new node must know.
    pub(super) level: u32,
}

/// One node's account of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) standing: Standing,
    /// The node's addresses as a configuration stores them: `peer` or `peer/client`.
    pub(super) address: String,
    /// The peer addresses in the node's list. `None` if its last look-up has failed.
    pub(super) listed: Option<BTreeSet<String>>,
    /// How many nodes it expects.
    pub(super) expect: usize,
    /// The highest level that it offers.
    pub(super) level: u32,
    /// The peer address of its leader.
    pub(super) leader: Option<String>,
    pub(super) rulings: Option<Rulings>,
    /// Whether the node has not found itself listed, so that no leader may add it.
    #[serde(default)]
    pub(super) stays_out: bool,
    /// Whether the node has yet to find out whether it may serve.
    #[serde(default)]
    pub(super) is_starting: bool,
}

/// The answers of one round, by the peer address that was asked.
pub(super) type Answers = BTreeMap<String, Report>;

/// The peer address in `peer` or `peer/client`.
pub(super) fn peer_of(address: &str) -> &str {
    address.split_once('/').map_or(address, |(peer, _)| peer)
}
