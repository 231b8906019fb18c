//! Your replicated state machine: the code that all your services on Raft share. The tasks are in
//! `tasks/6A.md` and `tasks/6C.md`. Labs 4 and 5 can build on it too.

use std::sync::Arc;

use oarlock_lab::{ApplyMsg, End, LabMachine, LabRaft, LabRsm, Persister, rt};

use crate::raft::Raft;

/// A handle on one replica. Its clones are the same replica.
pub struct Replica<M: LabMachine>(Arc<Shared<M>>);

struct Shared<M: LabMachine> {
    raft: Raft,
    persister: Persister,
    /// The size of Raft's persisted state at which a snapshot is due. `None`: take none.
    maxraftstate: Option<usize>,
    state: rt::Mutex<State<M>>,
}

/// The machine, and whatever else the replica's threads share.
struct State<M: LabMachine> {
    machine: M,
}

impl<M: LabMachine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: LabMachine> LabRsm<M> for Replica<M> {
    type Raft = Raft;

    /// Starts a replica, for the first time or after a crash. It must return at once.
    fn start(
        first: M,
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
    ) -> Self {
        // In 6C, take the machine from `persister.snapshot()`, unless that is empty.
        let state = rt::Mutex::new(State { machine: first });
        let (apply, committed) = rt::sync_channel(0);
        let raft = Raft::make(servers, me, persister.clone(), apply);
        let replica = Self(Arc::new(Shared { raft, persister, maxraftstate, state }));

        let applier = replica.clone();
        rt::spawn(move || applier.apply_all(committed));
        replica
    }

    /// Many threads call this at once, and each may wait.
    fn submit(&self, command: M::Command) -> Option<M::Output> {
        panic!("6A: write Replica::submit, which gives a command to Raft and awaits its output")
    }

    fn peek<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        look(&self.0.state.lock().machine)
    }

    fn raft(&self) -> &Raft {
        &self.0.raft
    }
}

impl<M: LabMachine> Replica<M> {
    /// Runs as long as the replica does.
    fn apply_all(&self, committed: rt::Receiver<ApplyMsg>) {
        panic!("6A: write Replica::apply_all, which executes the commands that Raft has committed")
    }
}
