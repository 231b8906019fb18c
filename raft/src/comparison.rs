//! A comparison of the replicas' states at one index, and what it says of each replica.
//!
//! The leader is not believed more than any other voter: the state is right that a majority of the
//! voters have. These types are sent between peers, so the order of fields and variants must not change.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_rpc_core::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::digest::Digest;
use crate::types::{Index, PeerId, Term};

/// Names one round of a comparison. A later round has a greater id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoundId {
    /// The term of the leader that began it.
    pub(crate) term: Term,
    pub(crate) number: u64,
}

/// A leader's request that each replica examine itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) id: RoundId,
    /// The digests are those of the state after this entry.
    pub(crate) index: Index,
    /// Whether a caller waits for the result, so that the replicas pause less.
    pub(crate) is_asked: bool,
}

/// How far a replica has come with its digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// It has not answered. It may be down, or of a build that makes no digests.
    Silent,
    /// It has not applied the entry yet.
    Behind,
    /// It has never had the state of that index: it has skipped it by a snapshot, or was starting.
    Missed,
    /// It is still reading its state or its files.
    Working {
        /// About how many bytes it has read.
        bytes: u64,
    },
    /// It could not examine itself, for this reason.
    Failed(String),
    /// Its state lies in a file whose checksum is wrong.
    Damaged,
    /// The digest of its state.
    Digest(Digest),
}

/// What a replica has found out about itself in one round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Examination {
    pub(crate) outcome: Outcome,
    pub(crate) damaged_files: Vec<String>,
    /// Whether an earlier round has found that it has diverged.
    pub(crate) was_diverged: bool,
    /// The [`Comparison::copies`] that it knows of. Its leader may have restarted since.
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
    /// A majority of the voters have another state, or had one in an earlier round; or
    /// this one is damaged, and another voter can serve.
    Diverged,
    /// Another replica has another state, and no majority says which is right.
    Disputed,
    /// The replica has given no digest, or too few others have.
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
    /// A sentence for each of its files whose checksum is wrong.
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
    /// The members that were sent the snapshot of a [disputed](Verdict::Disputed) leader. They agree with
    /// that leader even if it is wrong, so they cannot decide the dispute.
    pub(crate) copies: BTreeSet<PeerId>,
}

impl Comparison {
    /// Judges the `examinations` of all `members`.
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

        // A voter that stays in quarantine cannot serve in the place of a damaged one.
        let is_intact = |id: &PeerId| members.is_voter(*id) && !examinations[id].was_diverged;
        let has_intact_voter = right.is_some() || digests.keys().any(is_intact);

        // A dispute that was decided stays so while a part of its majority is away.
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

/// What a peer knows of its own soundness, and of the others'.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consistency {
    /// Whether this peer has [diverged](Verdict::Diverged). That holds, also after a restart, until a
    /// comparison finds that it agrees.
    pub is_diverged: bool,
    /// A sentence for each of its files that was damaged when it last read them.
    pub damaged_files: Vec<String>,
    /// The latest comparison that it has heard of since its start.
    pub latest: Option<Comparison>,
}

/// The state of a comparison that a caller has asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifyState {
    /// The peer that was asked cannot begin one.
    NotLeader,
    /// The caller is to ask again, with the `ticket`.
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
