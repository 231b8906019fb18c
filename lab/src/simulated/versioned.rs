//! Runs a [`LabVersionedServer`], its clerks and its locks for the suites.

use std::sync::Arc;

use super::platform::{Running, Simulated};
use crate::harness::{Contender, Origin, Peer, Versioned, VersionedClerk};
use crate::versioned::{LabLock, LabVersionedClerk, LabVersionedServer, PutError};

/// A server of the type `S`, clerks of the type `C` and locks of the type `L`, for the run with this
/// seed.
pub fn versioned<S: LabVersionedServer, C: LabVersionedClerk, L: LabLock>(seed: u64) -> Versioned {
    let simulated = Simulated::new(seed);
    let for_clerks = Arc::clone(&simulated);
    let for_locks = Arc::clone(&simulated);
    Versioned {
        platform: Arc::clone(&simulated) as _,
        start: Box::new(move |origin| start::<S>(&simulated, origin)),
        make_clerk: Box::new(move |end| Box::new(Adapted(C::new(for_clerks.end_of(end))))),
        make_lock: Box::new(move |end, name| {
            Box::new(Adapted(L::new(L::Clerk::new(for_locks.end_of(end)), name)))
        }),
    }
}

pub(super) fn start<S: LabVersionedServer>(
    simulated: &Simulated,
    origin: &Origin<'_>,
) -> Arc<dyn Peer> {
    Arc::new(SimulatedServer(simulated.boot(origin, |_, _, handlers| S::start().serve(handlers))))
}

struct SimulatedServer(Running<()>);

impl Peer for SimulatedServer {
    fn kill(&self) {
        self.0.crash();
    }

    fn describe(&self) -> String {
        "up".to_owned()
    }
}

struct Adapted<T>(T);

impl<C: LabVersionedClerk> VersionedClerk for Adapted<C> {
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        self.0.get(key)
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        self.0.put(key, value, version)
    }
}

impl<L: LabLock> Contender for Adapted<L> {
    fn acquire(&mut self) {
        self.0.acquire();
    }

    fn release(&mut self) {
        self.0.release();
    }
}
