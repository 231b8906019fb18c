//! Lets the model checker copy and compare queues of mutations.

use std::hash::{Hash, Hasher};

use oarlock_storage::StagedSnapshot;

use super::{Mutations, Seq, Until, WriteStep};
use crate::fingerprint::Hashed;

impl Mutations {
    /// Renumbers the mutations so that the last durable one is number 0, and returns the amount
    /// that was subtracted. Only the order of the numbers matters, and without this, two equal
    /// states would differ in how many writes have led to them.
    pub(crate) fn renumber(&mut self) -> Seq {
        let offset = self.durable;
        for seq in [
            &mut self.last,
            &mut self.last_hard_state,
            &mut self.last_log,
            &mut self.durable,
            &mut self.durable_hard_state,
        ] {
            *seq = seq.saturating_sub(offset);
        }
        offset
    }
}

impl Until {
    /// Follows [`Mutations::renumber`].
    pub(crate) fn renumber(&mut self, offset: Seq) {
        let (Self::All(seq) | Self::HardState(seq)) = self;
        *seq = seq.saturating_sub(offset);
    }
}

impl WriteStep {
    /// The content of a snapshot that a peer of the model has staged.
    pub(crate) fn staged_content(staged: &StagedSnapshot) -> &Vec<u8> {
        staged.handle.downcast_ref().expect("the model stages a snapshot as its bytes")
    }
}

impl Clone for WriteStep {
    fn clone(&self) -> Self {
        match self {
            Self::Persist(batch) => Self::Persist(batch.clone()),
            Self::Receive { meta, first, data } => {
                Self::Receive { meta: meta.clone(), first: *first, data: data.clone() }
            }
            Self::Abandon => Self::Abandon,
            Self::Install(replaced) => Self::Install(replaced.clone()),
            Self::Compact(staged) => Self::Compact(StagedSnapshot {
                meta: staged.meta.clone(),
                handle: Box::new(Self::staged_content(staged).clone()),
            }),
            Self::SetStorageId(storage_id) => Self::SetStorageId(*storage_id),
        }
    }
}

impl Hash for WriteStep {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self).hash(state);
        match self {
            Self::Persist(batch) => Hashed(batch).hash(state),
            Self::Receive { meta, first, data } => (Hashed(meta), first, data).hash(state),
            // The entries in `Install` are only there to be dropped outside the lock.
            Self::Abandon | Self::Install(_) => {}
            Self::Compact(staged) => {
                (Hashed(&staged.meta), Self::staged_content(staged)).hash(state);
            }
            Self::SetStorageId(storage_id) => storage_id.hash(state),
        }
    }
}
