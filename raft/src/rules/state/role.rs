//! The role of a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::progress::Progress;
use crate::types::PeerId;

/// Follower, candidate or leader (section 5.1); leader-only state exists in a leader alone.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "simulation", derive(Hash))]
pub(crate) enum Role {
    Follower {
        /// The leader of the current term, once it is known.
        leader: Option<PeerId>,
    },
    /// Collects pre-votes to find out whether it could win, before it increments its term
    /// (PreVote).
    PreCandidate {
        votes: BTreeSet<PeerId>,
    },
    Candidate {
        votes: BTreeSet<PeerId>,
        /// Whether the previous leader asked for this candidacy, in a leadership transfer.
        is_transfer: bool,
    },
    Leader {
        progress: BTreeMap<PeerId, Progress>,
    },
}

/// A leadership transfer under way.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct LeadershipTransfer {
    pub(crate) to: PeerId,
    /// When the transfer times out.
    pub(crate) until: Instant,
    /// When to send `TimeoutNow`; `None` once it is sent, unless the call fails.
    pub(crate) ask_at: Option<Instant>,
}

/// Why a peer must stop.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum MustStop {
    /// A voter has reported that this peer was removed from the cluster.
    Removed,
    /// A leader's message contradicts this peer's leadership or committed entries.
    Contradiction(String),
}
