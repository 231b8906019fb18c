//! What the groups have committed, what the clients have seen, and what faults have destroyed. No node
//! can read these records; only the checks, the faults and the administrator do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::{Bytes, key_slot};
use oarlock_raft::{Configuration, Index, PeerId, Term};
use oarlock_shards::GroupId;
use oarlock_shards::rules::{ClusterController, ReplicaSet};

use crate::engine::invariant::{Checks, Invariant};

/// Each write appends a token of this length, which no other write has.
pub(super) const TOKEN_BYTES: usize = 4;

/// The latest state of one group, at any replica of its last bootstrap.
#[derive(Default)]
pub(super) struct GroupRecord {
    pub(super) is_bootstrapped: bool,
    pub(super) commit_index: Index,
    /// The committed members.
    pub(super) members: Configuration,
    /// The highest term of any leader.
    pub(super) term: Term,
    /// The configurations that leaders have appended since `members`. Each may come into force.
    pub(super) proposed: Vec<Configuration>,
    pub(super) applied: Index,
    /// The shards that the group serves.
    pub(super) shards: BTreeSet<u16>,
}

/// What faults have destroyed.
#[derive(Clone, Default)]
pub(super) struct Losses {
    /// The replicas whose folders were lost.
    pub(super) replicas: BTreeSet<(GroupId, PeerId)>,
    /// The nodes that are gone without having been drained.
    pub(super) nodes: BTreeSet<PeerId>,
    pub(super) last_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Records {
    /// The controller's latest state.
    pub(super) controller: Arc<ClusterController>,
    pub(super) groups: BTreeMap<GroupId, GroupRecord>,
    /// The replicas that the desired placement has wanted, and wants no more.
    pub(super) dropped: BTreeSet<(GroupId, PeerId)>,
    /// The nodes that a leader took for broken, and began to replace in one step.
    pub(super) replaced: BTreeSet<PeerId>,
    pub(super) losses: Losses,
    /// Whether a group has lost a majority for good. The run then demands no progress.
    pub(super) is_beyond_repair: bool,
}

impl Records {
    pub(super) fn replica_set(&self, group: GroupId) -> Option<&ReplicaSet> {
        self.controller.desired().groups.get(&group)
    }

    /// Whether `replica` is of a group that has left, or of an abandoned bootstrap.
    pub(super) fn is_obsolete(&self, group: GroupId, replica: PeerId) -> bool {
        match self.replica_set(group) {
            Some(replica_set) => replica_set.has_abandoned(replica),
            None => self.controller.has_left(group),
        }
    }

    /// The groups whose bootstrap is over.
    pub(super) fn open_groups(&self) -> impl Iterator<Item = (GroupId, &GroupRecord)> {
        let groups = self.groups.iter().map(|(group, record)| (*group, record));
        groups.filter(|(group, _)| self.controller.is_open(*group))
    }

    /// Whether `losses` leave `group` without a majority, in a configuration that is or may come in force.
    pub(super) fn lacks_majority(&self, group: GroupId, losses: &Losses) -> bool {
        let is_intact = |replica: PeerId| {
            !losses.nodes.contains(&replica.node()) && !losses.replicas.contains(&(group, replica))
        };
        self.groups.get(&group).is_some_and(|record| {
            record.proposed.iter().chain([&record.members]).any(|it| !it.has_majority(is_intact))
        })
    }
}

/// What the clients have seen of one key, whose value is a list of tokens.
pub(super) struct KeyHistory {
    pub(super) key: Bytes,
    pub(super) slot: u16,
    /// The tokens that were seen, by their positions.
    tokens: BTreeMap<usize, [u8; TOKEN_BYTES]>,
}

impl KeyHistory {
    pub(super) fn new(key: Bytes) -> Self {
        Self { slot: key_slot(&key), key, tokens: BTreeMap::new() }
    }

    /// The most tokens that the key was seen to have.
    pub(super) fn len(&self) -> usize {
        self.tokens.last_key_value().map_or(0, |(position, _)| position + 1)
    }

    /// Checks the last `tokens` of a value of `len_bytes`. The operation that saw them began when the key
    /// had `len_before` tokens.
    pub(super) fn see(
        &mut self,
        len_before: usize,
        len_bytes: usize,
        tokens: &[u8],
        checks: &mut Checks,
    ) {
        let key = &self.key;
        let len = len_bytes / TOKEN_BYTES;
        checks.require(Invariant::NothingLost, len >= len_before, || {
            format!("{key:?} had {len_before} writes, and now has {len}")
        });

        let (tokens, _) = tokens.as_chunks::<TOKEN_BYTES>();
        for (position, token) in (len - tokens.len()..).zip(tokens) {
            let is_elsewhere = self.tokens.iter().any(|(at, it)| it == token && *at != position);
            checks.require(Invariant::NothingTwice, !is_elsewhere, || {
                format!("{key:?} has the write {} twice", token.escape_ascii())
            });
            let known = *self.tokens.entry(position).or_insert(*token);
            checks.require(Invariant::NothingLost, known == *token, || {
                format!("{key:?} has lost the write {}", known.escape_ascii())
            });
        }
    }
}
