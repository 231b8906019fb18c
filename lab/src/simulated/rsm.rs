//! Runs a [`LabRsm`] with a counter, and the servers and clerks of versioned puts on Raft.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::kv;
use super::platform::{Running, Simulated};
use crate::harness::{Op, Origin, Peer, RsmPeer, Rsms, VersionedClerk, VersionedGroup};
use crate::kv::LabKvServer;
use crate::raft::LabRaft;
use crate::rsm::{LabMachine, LabRsm, LabRsmClerk};
use crate::versioned::PutError;

/// The machine that the tests replicate.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counter(u64);

impl LabMachine for Counter {
    type Command = Op;
    type Output = u64;

    fn apply(&mut self, op: Op) -> u64 {
        match op {
            Op::Inc => self.0 += 1,
            Op::Dec => panic!("a replica executes a command that no majority has committed"),
            Op::Null => {}
        }
        self.0
    }
}

/// Replicas of the type `R`, for the run with this seed.
pub fn rsms<R: LabRsm<Counter>>(seed: u64) -> Rsms {
    rsms_on::<R>(Simulated::new(seed))
}

pub(crate) fn rsms_on<R: LabRsm<Counter>>(simulated: Arc<Simulated>) -> Rsms {
    Rsms {
        platform: Arc::clone(&simulated) as _,
        start: Box::new(move |origin, maxraftstate| start::<R>(&simulated, origin, maxraftstate)),
    }
}

fn start<R: LabRsm<Counter>>(
    simulated: &Simulated,
    origin: &Origin<'_>,
    maxraftstate: Option<u64>,
) -> Arc<dyn RsmPeer> {
    let maxraftstate = maxraftstate.map(|bytes| bytes as usize);
    let running = simulated.boot(origin, |servers, persister, handlers| {
        let replica = R::start(Counter::default(), servers, origin.me, persister, maxraftstate);
        replica.raft().serve(handlers);
        replica
    });
    let process = Arc::clone(&running.process);
    simulated.watch(origin, &Running { process, server: running.server.raft().clone() });
    Arc::new(Replica(running))
}

struct Replica<R>(Running<R>);

impl<R: LabRsm<Counter>> Peer for Replica<R> {
    fn kill(&self) {
        self.0.crash();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.0.call(|replica| replica.raft().inspect()))
    }
}

impl<R: LabRsm<Counter>> RsmPeer for Replica<R> {
    fn submit(&self, op: Op) -> Option<u64> {
        self.0.call(|replica| replica.submit(op))?
    }

    fn count(&self) -> Option<u64> {
        self.0.call(|replica| replica.peek(|counter| counter.0))
    }

    fn may_give_up(&self) -> bool {
        self.0.call(|replica| replica.raft().get_state()).is_none_or(|(_, leads)| !leads)
    }
}

/// Servers of the type `S` and clerks of the type `C`, for the run with this seed.
pub fn versioned_group<S: LabKvServer, C: LabRsmClerk>(seed: u64) -> VersionedGroup {
    versioned_group_on::<S, C>(Simulated::new(seed))
}

pub(crate) fn versioned_group_on<S: LabKvServer, C: LabRsmClerk>(
    simulated: Arc<Simulated>,
) -> VersionedGroup {
    let for_clerks = Arc::clone(&simulated);
    VersionedGroup {
        platform: Arc::clone(&simulated) as _,
        start: Box::new(move |origin, maxraftstate| {
            kv::start::<S>(&simulated, origin, maxraftstate)
        }),
        make_clerk: Box::new(move |ends| Box::new(SimulatedClerk(C::new(for_clerks.ends(ends))))),
        may_doubt_refusals: true,
    }
}

struct SimulatedClerk<C>(C);

impl<C: LabRsmClerk> VersionedClerk for SimulatedClerk<C> {
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        self.0.get(key)
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        self.0.put(key, value, version)
    }
}
