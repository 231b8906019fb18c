//! The disk of a peer in the model: an in-memory persister that can be copied and hashed.

use std::hash::{Hash, Hasher};

use oarlock_storage::{
    Batch, MemoryPersister, Persister, Recovered, Snapshot, SnapshotMeta, StorageId,
};

use crate::fingerprint::{Hashed, hash_entries};
use crate::mutation::WriteStep;

const NEVER_FAILS: &str = "an in-memory persister with room does not fail";

/// The contents of a data directory. A write creates a new `Disk`.
pub struct Disk {
    persister: MemoryPersister,
    stored: Recovered,
    /// The chunks of a leader's snapshot that have been written so far.
    receiving: Option<(SnapshotMeta, Vec<u8>)>,
}

impl Disk {
    /// An empty data directory. With the id 0, the rules do not use storage ids.
    pub fn empty(storage_id: StorageId) -> Self {
        let mut persister = MemoryPersister::new();
        persister.renumber(storage_id).expect(NEVER_FAILS);
        Self { persister, stored: Recovered::default(), receiving: None }
    }

    /// What a restarted peer would find.
    pub fn stored(&self) -> &Recovered {
        &self.stored
    }

    /// The id of the directory.
    pub fn storage_id(&self) -> StorageId {
        self.persister.directory()
    }

    /// The disk after a restart, which discards a partly received snapshot.
    pub(super) fn reopened(&self) -> Self {
        Self { persister: self.persister.copy(), stored: self.stored.clone(), receiving: None }
    }

    /// The disk after `steps`, and the last snapshot that they have made current.
    pub(super) fn after(&self, steps: &[WriteStep]) -> (Self, Option<Snapshot>) {
        let mut persister = self.persister.copy();
        let mut receiving = self.receiving.clone();
        let mut newest = None;
        for step in steps {
            match step {
                WriteStep::Persist(batch) => persister.persist(batch).expect(NEVER_FAILS),
                WriteStep::Receive { meta, first, data } => {
                    if *first {
                        receiving = Some((meta.clone(), Vec::new()));
                    }
                    receiving.as_mut().expect("the first chunk began the snapshot").1.extend(data);
                }
                WriteStep::Abandon => receiving = None,
                WriteStep::Install(_) => {
                    let (meta, content) = receiving.take().expect("chunks come before `Install`");
                    newest = Some(publish(&mut persister, meta, &content));
                }
                WriteStep::Compact(staged) => {
                    let content = WriteStep::staged_content(staged);
                    newest = Some(publish(&mut persister, staged.meta.clone(), content));
                }
                WriteStep::SetStorageId(id) => persister.renumber(*id).expect(NEVER_FAILS),
            }
        }
        let stored = persister.load();
        (Self { persister, stored, receiving }, newest)
    }
}

fn publish(persister: &mut MemoryPersister, meta: SnapshotMeta, content: &[u8]) -> Snapshot {
    let staged = persister.snapshot_stage().write_all(meta, content).expect(NEVER_FAILS);
    persister.save_state_and_snapshot(&Batch::default(), staged).expect(NEVER_FAILS)
}

impl Hash for Disk {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { persister, stored: Recovered { hard_state, snapshot, entries }, receiving } =
            self;
        // `stored` is a copy of everything else in the persister.
        persister.directory().hash(state);
        (Hashed(hard_state), snapshot.as_ref().map(Hashed)).hash(state);
        hash_entries(entries.iter(), state);
        receiving.as_ref().map(|(meta, content)| (Hashed(meta), content)).hash(state);
    }
}
