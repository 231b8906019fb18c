//! A stand-in for a Raft group: one state machine, with the log and snapshot from which the next
//! leader rebuilds it.

use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::{EntryId, Snapshot, SnapshotMeta, StateMachine};
use oarlock_rpc::codec;

pub(super) struct Replica<M> {
    pub(super) machine: M,
    /// The group has no leader until the run has lasted this long.
    pub(super) leaderless_until: Duration,
    new_machine: Box<dyn Fn() -> M>,
    snapshot: Option<Snapshot>,
    /// The encoded entries after the snapshot.
    log: Vec<(EntryId, Vec<u8>)>,
    last_index: u64,
}

impl<M: StateMachine> Replica<M> {
    /// `new_machine` makes the state machine in its initial state.
    pub(super) fn new(new_machine: impl Fn() -> M + 'static) -> Self {
        Self {
            machine: new_machine(),
            leaderless_until: Duration::ZERO,
            new_machine: Box::new(new_machine),
            snapshot: None,
            log: Vec::new(),
            last_index: 0,
        }
    }

    /// Commits and applies a command at once.
    pub(super) fn execute(&mut self, command: M::Command) -> M::Output {
        self.last_index += 1;
        let id = EntryId::new(self.last_index, 1);
        self.log.push((id, codec::encode(&command).expect("a command fits into an entry")));
        self.machine.apply(id, command)
    }

    pub(super) fn take_snapshot(&mut self) {
        let bytes = Arc::new(self.machine.snapshot());
        self.snapshot = Some(Snapshot::new(SnapshotMeta::default(), bytes));
        self.log.clear();
    }

    /// Replaces the leader by one that starts from the snapshot and the log, and that serves from
    /// `leaderless_until` on. Returns whether the two leaders have the same state.
    pub(super) fn fail_over(&mut self, leaderless_until: Duration) -> bool {
        let old_machine = std::mem::replace(&mut self.machine, (self.new_machine)());
        if let Some(snapshot) = &self.snapshot {
            self.machine.restore_from(snapshot).expect("a snapshot can be restored");
        }

        self.machine.set_replaying(true);
        for (id, entry) in &self.log {
            self.machine.apply(*id, codec::decode(entry).expect("an entry can be decoded"));
        }
        self.machine.set_replaying(false);

        self.leaderless_until = leaderless_until;
        self.machine.snapshot() == old_machine.snapshot()
    }
}
