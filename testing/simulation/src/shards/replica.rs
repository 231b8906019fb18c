//! A replicated state machine as its clients see it: one log, and leaders that start from its last snapshot.

use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::{EntryId, Snapshot, SnapshotMeta};
use oarlock_rpc::codec;
use oarlock_shards::rules::Served;

pub(super) struct Replica<M> {
    pub(super) machine: M,
    /// There is no leader before this time.
    pub(super) down_until: Duration,
    initial: Box<dyn Fn() -> M>,
    snapshot: Option<Snapshot>,
    /// The entries behind the snapshot.
    log: Vec<(EntryId, Vec<u8>)>,
    last_index: u64,
}

impl<M: Served> Replica<M> {
    pub(super) fn new(initial: impl Fn() -> M + 'static) -> Self {
        let (machine, initial, down_until) = (initial(), Box::new(initial), Duration::ZERO);
        Self { machine, down_until, initial, snapshot: None, log: Vec::new(), last_index: 0 }
    }

    pub(super) fn execute(&mut self, command: M::Command) -> M::Output {
        if M::is_read(&command) {
            return self.machine.read(&command);
        }
        self.last_index += 1;
        let id = EntryId::new(self.last_index, 1);
        self.log.push((id, codec::encode(&command).expect("a command fits into an entry")));
        self.machine.apply(id, command)
    }

    pub(super) fn take_snapshot(&mut self) {
        self.snapshot =
            Some(Snapshot::new(SnapshotMeta::default(), Arc::new(self.machine.snapshot())));
        self.log.clear();
    }

    /// The leader dies, and the next is there at `until`. Returns whether both have the same state.
    pub(super) fn fail_over(&mut self, until: Duration) -> bool {
        let before = std::mem::replace(&mut self.machine, (self.initial)());
        if let Some(snapshot) = &self.snapshot {
            self.machine.restore_from(snapshot).expect("a snapshot can be restored");
        }
        self.machine.set_replaying(true);
        for (id, entry) in &self.log {
            self.machine.apply(*id, codec::decode(entry).expect("an entry can be read"));
        }
        self.machine.set_replaying(false);
        self.down_until = until;
        self.machine.snapshot() == before.snapshot()
    }
}
