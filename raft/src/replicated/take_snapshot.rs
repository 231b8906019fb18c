//! Snapshots that the embedding program asks for.

use std::time::Duration;

use super::{Replicated, deadline_in};
use crate::error::Stopped;
use crate::replicated::state_machine::StateMachine;
use crate::rules::Due;
use crate::types::Index;

/// Why [`Replicated::take_snapshot`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TakeSnapshotError {
    /// The snapshot could not be written; the peer keeps its log and goes on.
    #[error("the snapshot could not be written; the program's log says why")]
    Failed,
    /// The snapshot is not finished yet, but may still be.
    #[error("the snapshot is not written in time; it may still come")]
    TimedOut,
    /// The peer has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl<M: StateMachine> Replicated<M> {
    /// Takes a snapshot of everything that is committed now, however short the log is, and discards
    /// the log up to there. Returns the index that the snapshot covers, once it is durable at this
    /// peer.
    pub fn take_snapshot(&self, timeout: Duration) -> Result<Index, TakeSnapshotError> {
        let shared = self.raft.shared();
        let deadline = deadline_in(timeout);
        let asked = shared.step(|rules, _| rules.ask_for_snapshot())?;
        let taken = shared.take(&shared.durable, |rules, now| {
            Due::by(deadline, now, rules.asked_snapshot(asked))
        })?;
        taken.ok_or(TakeSnapshotError::TimedOut)?.map_err(|()| TakeSnapshotError::Failed)
    }
}
