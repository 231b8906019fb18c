//! Runs a [`LabKvServer`] and a [`LabKvClerk`] for the suites.

use std::sync::Arc;

use super::platform::{Running, Simulated};
use crate::harness::{KvClerk, KvPeer, Origin, Peer, Stores};
use crate::kv::{LabKvClerk, LabKvServer};
use crate::raft::{LabRaft, Term};

/// Servers of the type `S` and clerks of the type `C`, for the run with this seed.
pub fn stores<S: LabKvServer, C: LabKvClerk>(seed: u64) -> Stores {
    stores_on::<S, C>(Simulated::new(seed))
}

pub(crate) fn stores_on<S: LabKvServer, C: LabKvClerk>(simulated: Arc<Simulated>) -> Stores {
    let for_clerks = Arc::clone(&simulated);
    Stores {
        platform: Arc::clone(&simulated) as _,
        start: Box::new(move |origin, maxraftstate| {
            Arc::new(start::<S>(&simulated, origin, maxraftstate))
        }),
        make_clerk: Box::new(move |ends| Box::new(SimulatedClerk(C::new(for_clerks.ends(ends))))),
    }
}

fn start<S: LabKvServer>(
    simulated: &Simulated,
    origin: &Origin<'_>,
    maxraftstate: Option<u64>,
) -> SimulatedServer<S> {
    let running = simulated.boot(origin, |servers, persister, handlers| {
        let server =
            S::start(servers, origin.me, persister, maxraftstate.map(|bytes| bytes as usize));
        server.raft().serve(handlers);
        server.serve(handlers);
        server
    });
    simulated.watch(&running.process, running.server.raft().clone());
    SimulatedServer(running)
}

struct SimulatedServer<S>(Running<S>);

impl<S: LabKvServer> Peer for SimulatedServer<S> {
    fn kill(&self) {
        self.0.crash();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.0.call(|server| server.raft().inspect()))
    }
}

impl<S: LabKvServer> KvPeer for SimulatedServer<S> {
    fn leading_term(&self) -> Option<Term> {
        let (term, leads) = self.0.call(|server| server.raft().get_state())?;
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
