//! The state machine of the store without Raft, for the targets that execute what they have parsed.

use std::sync::Arc;
use std::time::Duration;

use oarlock_keyspace::Protocol;
use oarlock_kvserver::command::{Error, Value};
use oarlock_kvserver::resp::{BatchRequest, Done, Store};
use oarlock_kvserver::sharding::{BatchDone, BatchResult, Maintenance};
use oarlock_kvserver::{
    Answers, ApplyResult, Batch, ClientId, ExecuteError, KvMachine, Level, NodeClock, NodeRole,
    NodeStatus, Now, Op, Request, Settings, Timestamp,
};
use oarlock_raft::PeerId;
use oarlock_rpc::codec::{self, CodecError};
use parking_lot::Mutex;

use crate::test_data::words_of;

/// The time between two entries, so that keys expire within a short input.
const ENTRY_INTERVAL: Duration = Duration::from_millis(100);

/// The Unix time of the first entry.
const START: Duration = Duration::from_secs(2_000_000_000);

/// A state machine, and the index of the last entry that it has applied.
pub(crate) struct Replica {
    pub(crate) machine: KvMachine,
    pub(crate) index: u64,
}

impl Replica {
    /// Raises the feature level of the new `machine` to `level`.
    pub(crate) fn new(mut machine: KvMachine, level: Level) -> Self {
        if level > machine.level() {
            machine.apply_at(1, Request::raise_level(level)).expect("a raise is not refused");
        }
        Self { machine, index: 1 }
    }

    /// The timestamp that a leader would give the next log entry. It is computed from the entry's index, so that a
    /// fuzzer input always has the same effect.
    fn timestamp(&self) -> Timestamp {
        let passed = ENTRY_INTERVAL * self.index as u32;
        NodeClock::default().timestamp(1, Now { monotonic: passed, wall: START + passed })
    }

    /// Timestamps `request`, and applies it as the next entry. Fails if a leader would not append
    /// it.
    pub(crate) fn apply(&mut self, mut request: Request) -> Result<ApplyResult, CodecError> {
        request.timestamp(self.timestamp());
        let entry = codec::encode(&request)?;
        self.index += 1;
        self.machine.apply_entry_at(self.index, &entry.into())
    }

    /// Applies `ops` as the next request of one client.
    pub(crate) fn write(&mut self, ops: Vec<Op>) -> Result<Answers, CodecError> {
        let client = ClientId { born: 0, nonce: 1 };
        let request = Request { client, seq: self.index, acked_below: self.index, ops };
        Ok(self.apply(request)?.expect("the client sends its requests in order"))
    }

    /// Pauses expiry, as a leader does during a slow command.
    pub(crate) fn pause_expiry(&mut self) {
        let stall: Maintenance = Maintenance::Stall(self.timestamp());
        let entry = codec::encode(&stall).expect("the entry is short");
        self.index += 1;
        let result = self.machine.apply_entry_at(self.index, &entry.into());
        assert!(result.is_ok() && self.machine.keyspace().is_expiry_paused());
    }

    pub(crate) fn read(&self, ops: &[Op]) -> Answers {
        self.machine.read_at(ops, &self.timestamp())
    }

    /// Checks that the collections are consistent, and that restoring a snapshot reproduces the
    /// state. Returns the restored state.
    pub(crate) fn check(&self) -> KvMachine {
        assert_eq!(self.machine.keyspace().check_chunks(), Ok(()));

        let snapshot = self.machine.to_bytes();
        let mut restored = KvMachine::default();
        assert_eq!(restored.replace_by(&snapshot), Ok(()));
        assert!(restored.to_bytes() == snapshot, "the snapshot differs after a restore");
        restored
    }
}

/// The operation for an inline command that may write.
pub(crate) fn op_of(line: &str) -> Op {
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words: words_of(line).to_vec() }
}

/// Whether a store executes slow commands. The store first tries each command with a work budget of about 5 ms. A
/// command that exceeds this budget is *slow*, and must be run again with a larger one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SlowCommands {
    Executed,
    /// The store rejects slow commands as a busy leader does, so no input takes long to run.
    Refused,
}

/// A store with a single replica. It does not notify blocked clients of new data, so blocking commands return
/// immediately here.
pub(crate) struct SingleReplicaStore {
    pub(crate) replica: Mutex<Replica>,
    slow_commands: SlowCommands,
}

impl SingleReplicaStore {
    pub(crate) fn new(level: Level, slow_commands: SlowCommands) -> Arc<Self> {
        Arc::new(Self {
            replica: Mutex::new(Replica::new(KvMachine::default(), level)),
            slow_commands,
        })
    }

    /// Executes a data command. The reply must be valid RESP, but may be an error.
    pub(crate) fn ask(&self, words: &[impl AsRef<[u8]>]) -> Result<Value, Error> {
        let reply = <dyn Store>::command(self, words);
        assert!(!matches!(reply, Err(Error::UnexpectedReply { .. })), "{reply:?}");
        reply
    }
}

impl Store for SingleReplicaStore {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        let mut replica = self.replica.lock();
        let is_read = ops.iter().all(Op::is_read);
        let result = if is_read { Ok(replica.read(&ops)) } else { replica.write(ops) };
        drop(replica);
        done(result.map_err(|_| ExecuteError::TooLarge));
    }

    fn execute_batch(&self, request: BatchRequest, done: BatchDone) {
        let BatchRequest { mut ops, batch, .. } = request;
        let done: Done = Box::new(|result| done(BatchResult::Whole(result)));
        if batch.takes_slow_slot && self.slow_commands == SlowCommands::Refused {
            return done(Err(ExecuteError::Busy));
        }
        if self.replica.lock().machine.level() >= Batch::LEVEL {
            ops.push(Op::Batch(batch));
        }
        self.execute_with(ops, done);
    }

    fn settings(&self) -> Settings {
        self.replica.lock().machine.settings().clone()
    }

    fn status(&self) -> NodeStatus {
        let index = self.replica.lock().index;
        NodeStatus {
            id: PeerId(1),
            role: NodeRole::Leader,
            term: 1,
            leader: Some(PeerId(1)),
            commit_index: index,
            last_applied: index,
            last_index: index,
            first_index: 1,
            raft_state_bytes: 0,
            has_room: true,
            trouble: None,
            write_takes: Duration::ZERO,
            keys: 0,
            data_bytes: 0,
            sessions: 1,
            members: Vec::new(),
        }
    }
}
