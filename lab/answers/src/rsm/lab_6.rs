//! The replica as lab 6 asks for it: a caller waits for as long as the replica leads.

use std::time::Duration;

use oarlock_lab::rt::Receiver;
use oarlock_lab::{End, LabMachine, LabRaft, LabRsm, Persister, Term};

use super::replica::{Machine, Replica};
use crate::raft::Raft;

/// Raft does not notify the service of a new term. So a caller that waits for its command polls
/// Raft's term at this interval.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl<M: LabMachine> Machine for M {
    type Command = <M as LabMachine>::Command;
    type Output = <M as LabMachine>::Output;

    fn apply(&mut self, command: Self::Command) -> Self::Output {
        LabMachine::apply(self, command)
    }
}

impl<M: LabMachine> LabRsm<M> for Replica<M> {
    type Raft = Raft;

    fn start(
        first: M,
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
    ) -> Self {
        Self::start(first, servers, me, persister, maxraftstate)
    }

    fn submit(&self, command: M::Command) -> Option<M::Output> {
        self.submit_with(command, |term, answer| wait_in_term(self.raft(), term, &answer)).ok()
    }

    fn peek<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        self.peek(look)
    }

    fn raft(&self) -> &Raft {
        self.raft()
    }
}

/// Waits for a value on `answer` as long as `raft` is the leader of `term`. Waiting until the
/// entry's index is applied would not work, because the next leader's log may never grow that far.
fn wait_in_term<T>(raft: &Raft, term: Term, answer: &Receiver<T>) -> Option<T> {
    while raft.get_state() == (term, true) {
        if let Ok(output) = answer.recv_timeout(LOOK_EVERY) {
            return Some(output);
        }
    }
    None
}
