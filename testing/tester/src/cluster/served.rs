//! The state machine that a simulated Raft peer runs. It is the tester's replica, either directly or wrapped in `Once`,
//! which deduplicates retried commands.

use std::time::Instant;

use oarlock_raft::StateMachine;
use oarlock_sessions::{Numbers, Once};

use crate::replica::Replica;

pub(super) trait Served: StateMachine {
    fn wrap(replica: Replica) -> Self;
    fn replica(&self) -> &Replica;
    fn command(step: u32, now: Instant) -> Self::Command;
    fn answer(output: Self::Output) -> Option<String>;
}

impl Served for Replica {
    fn wrap(replica: Replica) -> Self {
        replica
    }

    fn replica(&self) -> &Replica {
        self
    }

    fn command(step: u32, _: Instant) -> u32 {
        step
    }

    fn answer(output: String) -> Option<String> {
        Some(output)
    }
}

impl Served for Once<Replica> {
    fn wrap(replica: Replica) -> Self {
        Self::new(replica)
    }

    fn replica(&self) -> &Replica {
        self
    }

    /// Each command has a client of its own.
    fn command(step: u32, now: Instant) -> Self::Command {
        Numbers::default().number(step, || 0, now).expect("a new client has a number").1
    }

    fn answer(output: Self::Output) -> Option<String> {
        output.ok()
    }
}
