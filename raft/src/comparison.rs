//! The result of comparing the replicas' states at one log index, and the verdict on each replica.
//! `rules/verification.rs` describes the protocol.
//!
//! The correct state is the one that a majority of the voters has, so the leader is trusted no more than any other
//! voter.
//!
//! These types are sent between peers, so the order of their fields and variants must not change.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_rpc_core::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::digest::Digest;
use crate::types::{Index, PeerId, Term};

/// Identifies one round of comparison. A later round has a greater id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoundId {
    /// The term of the leader that began it.
    pub(crate) term: Term,
    pub(crate) number: u64,
}

/// One round of comparison, as the leader announces it. It asks each replica to compute the digest of its state, and to
/// verify the checksums of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) id: RoundId,
    /// The digests are those of the state after this entry.
    pub(crate) index: Index,
    /// Whether a caller requested this round and is waiting for the result. The replicas throttle their work less in
    /// such a round than in a periodic one.
    pub(crate) is_asked: bool,
}

/// A replica's progress or result in a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// The replica has not replied. It may be down, or run a release that does not compute digests.
    Silent,
    /// The replica has not yet applied the entry at which the states are compared.
    Behind,
    /// The replica could not capture its state at the entry where the states are compared. For example, the replica
    /// skipped that entry by installing a snapshot, or it was still replaying its log after a restart.
    Missed,
    /// The replica is still reading its state or its files.
    Working {
        /// About how many bytes it has read.
        bytes: u64,
    },
    /// The check failed for this reason.
    Failed(String),
    /// The replica's state is stored in a file whose checksum is wrong.
    Damaged,
    /// The digest of its state.
    Digest(Digest),
}

/// A replica's report on itself in one round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Examination {
    pub(crate) outcome: Outcome,
    pub(crate) damaged_files: Vec<String>,
    /// Whether an earlier round has found that this replica has diverged.
    pub(crate) was_diverged: bool,
    /// The members that received their state from a disputed leader ([`Comparison::copies`]), as far as this replica
    /// knows. The list is kept only in memory, so a leader that has restarted recovers it from these reports.
    pub(crate) copies: BTreeSet<PeerId>,
}

impl From<Outcome> for Examination {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, damaged_files: Vec::new(), was_diverged: false, copies: BTreeSet::new() }
    }
}

/// What a comparison says of a replica's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Verdict {
    /// A majority of the voters have this state.
    Agrees,
    /// The replica's state is wrong: a majority of the voters has a different state, or had one in an earlier round. A
    /// replica whose state is stored in a damaged file also gets this verdict, provided that another voter has an
    /// intact state.
    Diverged,
    /// The replicas' states differ, and none of them has a majority.
    Disputed,
    /// The replica has not provided a digest, or too few others have.
    Unknown,
}

/// One replica in a [`Comparison`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ComparedReplica {
    /// Which member it is.
    pub id: PeerId,
    /// Its digest, or why there is none.
    pub outcome: Outcome,
    /// What follows from all digests for this replica.
    pub verdict: Verdict,
    /// A description of each of its files whose checksum is wrong.
    pub damaged_files: Vec<String>,
}

/// The result of comparing the states of all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Comparison {
    #[doc(hidden)]
    pub round: RoundId,
    /// The states were those after this entry.
    pub index: Index,
    /// All voters and learners, in the order of their ids.
    pub replicas: Vec<ComparedReplica>,
    /// The members that were sent a snapshot by a leader whose own state was [disputed](Verdict::Disputed). Their state
    /// is a copy of the leader's, so they agree with the leader even if it is wrong. Their digests therefore do not
    /// count towards a majority.
    pub(crate) copies: BTreeSet<PeerId>,
}

impl Comparison {
    /// Derives a verdict for each member from the `examinations` of all `members`.
    pub(crate) fn judge(
        round: Round,
        members: &Configuration,
        examinations: BTreeMap<PeerId, Examination>,
    ) -> Self {
        let digests: BTreeMap<PeerId, Digest> = (examinations.iter())
            .filter_map(|(id, examination)| match examination.outcome {
                Outcome::Digest(digest) => Some((*id, digest)),
                _ => None,
            })
            .collect();
        let distinct: BTreeSet<Digest> = digests.values().copied().collect();
        let mut copies: BTreeSet<PeerId> =
            examinations.values().flat_map(|it| &it.copies).copied().collect();
        let is_accounted_for = |id| digests.contains_key(id) || copies.contains(id);
        if distinct.len() == 1 && members.voters().iter().all(is_accounted_for) {
            copies.clear();
        }

        let is_of_majority = |digest: &Digest| {
            members.has_majority(|voter| {
                digests.get(&voter) == Some(digest) && !copies.contains(&voter)
            })
        };
        let right = distinct.iter().copied().find(is_of_majority);

        // A damaged replica is declared diverged only if an intact voter can serve in its place. A voter that diverged
        // in an earlier round stays in quarantine, so it is not intact.
        let is_intact = |id: &PeerId| members.is_voter(*id) && !examinations[id].was_diverged;
        let has_intact_voter = right.is_some() || digests.keys().any(is_intact);

        // A replica that diverged in an earlier round keeps that verdict while its digest differs from an intact
        // voter's. This holds even if too few voters are available now to form a majority.
        let stays_diverged = |id: &PeerId| {
            examinations[id].was_diverged
                && digests.iter().any(|(other, digest)| is_intact(other) && *digest != digests[id])
        };
        let (outvoted, open): (BTreeSet<PeerId>, BTreeSet<PeerId>) =
            digests.keys().copied().partition(stays_diverged);
        let is_disputed = open.iter().map(|id| digests[id]).collect::<BTreeSet<_>>().len() > 1;

        let compared = |(id, Examination { outcome, damaged_files, .. })| {
            let verdict = match (&outcome, right) {
                (Outcome::Digest(own), Some(right)) if *own == right => Verdict::Agrees,
                (Outcome::Digest(_), Some(_)) => Verdict::Diverged,
                (Outcome::Digest(_), None) if outvoted.contains(&id) => Verdict::Diverged,
                (Outcome::Digest(_), None) if is_disputed => Verdict::Disputed,
                (Outcome::Damaged, _) if has_intact_voter => Verdict::Diverged,
                _ => Verdict::Unknown,
            };
            ComparedReplica { id, outcome, verdict, damaged_files }
        };
        let replicas = examinations.into_iter().map(compared).collect();
        Self { round: round.id, index: round.index, replicas, copies }
    }

    /// Whether every replica has the same state, and no damaged file.
    pub fn is_sound(&self) -> bool {
        self.replicas.iter().all(|it| it.verdict == Verdict::Agrees && it.damaged_files.is_empty())
    }

    /// What the comparison says of the replica `id`.
    pub fn verdict_of(&self, id: PeerId) -> Verdict {
        self.replicas.iter().find(|it| it.id == id).map_or(Verdict::Unknown, |it| it.verdict)
    }
}

/// What a peer knows about the consistency of its own state and of the other members' states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consistency {
    /// Whether this peer has [diverged](Verdict::Diverged). The flag survives a restart, and is cleared only when a
    /// later comparison finds that the peer's state agrees with the majority's.
    pub is_diverged: bool,
    /// A description of each of this peer's files that was damaged at the last check.
    pub damaged_files: Vec<String>,
    /// The latest comparison that it has heard of since its start.
    pub latest: Option<Comparison>,
}

/// The state of a comparison that a caller has asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifyState {
    /// The peer that was asked cannot begin one.
    NotLeader,
    /// The comparison has not finished. The caller should ask again, and pass the `ticket`.
    Running {
        /// The first round that begins after the caller's first request.
        ticket: RoundId,
        /// About how many bytes all replicas together have read in the round that is under way.
        bytes: u64,
    },
    /// A round has ended that began after the caller's first request.
    Done(Comparison),
}

impl Wire for Round {}
impl Wire for Examination {}
impl Wire for Comparison {}
impl Wire for VerifyState {}

#[cfg(test)]
mod tests;
