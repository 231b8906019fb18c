//! The role of a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::progress::Progress;
use crate::types::PeerId;

/// Follower, candidate or leader (section 5.1); leader-only state exists in a leader alone.
#[derive(Debug)]
pub(crate) enum Role {
    Follower {
        /// The leader of the current term, once it is known.
        leader: Option<PeerId>,
    },
    /// Asks whether an election could be won, before it disturbs other peers (PreVote).
    PreCandidate {
        votes: BTreeSet<PeerId>,
    },
    Candidate {
        votes: BTreeSet<PeerId>,
        /// The leader of the term before wants this peer to succeed it.
        is_transfer: bool,
    },
    Leader {
        progress: BTreeMap<PeerId, Progress>,
    },
}

/// A transfer of leadership under way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeadershipTransfer {
    pub(crate) to: PeerId,
    /// When the leader goes on leading.
    pub(crate) until: Instant,
    /// Not to be told to campaign before this moment; `None` while it is being told.
    pub(crate) ask_at: Option<Instant>,
}

/// Why a peer must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MustStop {
    /// A voter has said that it was removed from the cluster.
    Removed,
    /// What it was told contradicts what it knows to be committed.
    Contradiction(String),
}
