//! Checks that comparing state digests reports no false divergence. Replicas with the same log must have the same
//! digest, whether their records are in memory or in snapshot files.

use std::sync::Arc;

use oarlock_kvserver::KvMachine;
use oarlock_raft::{Digest, Frozen, Room, Snapshot, SnapshotMeta, StateMachine};

pub(crate) fn digest_of(machine: &mut KvMachine) -> Digest {
    Digest::of(machine.view().unwrap()).unwrap()
}

/// A second replica that applies the same log but never restarts. It writes incremental snapshots of several files
/// while it continues to apply entries.
pub(crate) struct Twin {
    pub(crate) machine: KvMachine,
    frozen: Option<Box<dyn Frozen>>,
    current: Option<Snapshot>,
    pub(crate) most_files: usize,
}

impl Twin {
    /// A snapshot begins, or ends, after every so many entries.
    const SNAPSHOT_INTERVAL: u64 = 73;

    pub(crate) fn new(mut machine: KvMachine) -> Self {
        machine.set_keep(|files, _, _| files.len() % 5);
        Self { machine, frozen: None, current: None, most_files: 0 }
    }

    /// Takes the next step of a snapshot, if one is due after the entry at `index`.
    pub(crate) fn maintain_snapshots(&mut self, index: u64) {
        if !index.is_multiple_of(Self::SNAPSHOT_INTERVAL) {
            return;
        }
        let Some(frozen) = self.frozen.take() else {
            let frozen = self.machine.freeze_state(self.current.as_ref(), Room::Enough);
            self.frozen = Some(Box::new(frozen));
            return;
        };

        let mut file = Vec::new();
        frozen.write_to(&mut file).unwrap();
        let snapshot = Snapshot::on(frozen.below(), SnapshotMeta::default(), Arc::new(file));
        self.machine.rebase(&snapshot);
        self.most_files = self.most_files.max(snapshot.files().len());
        self.current = Some(snapshot);
    }
}
