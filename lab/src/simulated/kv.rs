//! Runs a [`LabKvServer`] and a [`LabKvClerk`] for the suites.

use std::sync::Arc;

use super::platform::{Running, Simulated};
use crate::harness::{KvClerk, KvPeer, Origin, Peer, Stores};
use crate::kv::{LabKvClerk, LabKvServer};
use crate::net::{End, Handlers};
use crate::persister::Persister;
use crate::raft::{LabRaft, Term};

/// Servers of the type `S` and clerks of the type `C`, for the run with this seed.
pub fn stores<S: LabKvServer, C: LabKvClerk>(seed: u64) -> Stores {
    stores_on::<S, C>(Simulated::new(seed))
}

pub(crate) fn stores_on<S: LabKvServer, C: LabKvClerk>(simulated: Arc<Simulated>) -> Stores {
    let for_clerks = Arc::clone(&simulated);
    Stores {
        platform: Arc::clone(&simulated) as _,
        start: Box::new(move |origin, maxraftstate| start::<S>(&simulated, origin, maxraftstate)),
        make_clerk: Box::new(move |ends| Box::new(SimulatedClerk(C::new(for_clerks.ends(ends))))),
    }
}

pub(super) fn start<S: LabKvServer>(
    simulated: &Simulated,
    origin: &Origin<'_>,
    maxraftstate: Option<u64>,
) -> Arc<dyn KvPeer> {
    let maxraftstate = maxraftstate.map(|bytes| bytes as usize);
    start_replica(simulated, origin, |servers, persister, handlers| {
        let server = S::start(servers, origin.me, persister, maxraftstate);
        server.serve(handlers);
        server.raft().clone()
    })
}

/// Starts a server of any service that runs on Raft. The function `start` creates the server,
/// registers the service's handlers, and returns the server's Raft peer.
pub(super) fn start_replica<R: LabRaft>(
    simulated: &Simulated,
    origin: &Origin<'_>,
    start: impl FnOnce(Vec<End>, Persister, &mut Handlers) -> R,
) -> Arc<dyn KvPeer> {
    let running = simulated.boot(origin, |servers, persister, handlers| {
        let raft = start(servers, persister, handlers);
        raft.serve(handlers);
        raft
    });
    simulated.watch(origin, &running);
    Arc::new(Replica(running))
}

struct Replica<R>(Running<R>);

impl<R: LabRaft> Peer for Replica<R> {
    fn kill(&self) {
        self.0.crash();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.0.call(R::inspect))
    }
}

impl<R: LabRaft> KvPeer for Replica<R> {
    fn leading_term(&self) -> Option<Term> {
        let (term, leads) = self.0.call(R::get_state)?;
        leads.then_some(term)
    }
}

struct SimulatedClerk<C>(C);

impl<C: LabKvClerk> KvClerk for SimulatedClerk<C> {
    fn get(&mut self, key: &str) -> String {
        self.0.get(key)
    }

    fn put(&mut self, key: &str, value: &str) {
        self.0.put(key, value);
    }

    fn append(&mut self, key: &str, value: &str) {
        self.0.append(key, value);
    }
}
