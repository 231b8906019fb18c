//! Runs a store, the groups' servers, their clerks and their controllers for the suites 5A to 5C.

use std::sync::Arc;
use std::time::Duration;

use super::platform::Simulated;
use super::sharded::Programs;
use super::{kv, versioned};
use crate::harness::{
    ChangeResult, ShardController, StoredShardClients, StoredShards, Switch, VersionedClerk,
};
use crate::kv::LabKvServer;
use crate::net::{Directory, End};
use crate::shards::Config;
use crate::stored::{LabGroupClerk, LabStoredController};
use crate::versioned::{LabVersionedServer, PutError};

/// The store's number in the network.
const STORE: usize = 0;

/// A store of the type `V`, controllers of the type `K`, and groups of the type `S` with clerks of
/// the type `C`, for the run with this seed.
pub fn stored_shards<V, K, S, C>(seed: u64) -> StoredShards
where
    V: LabVersionedServer,
    K: LabStoredController,
    S: LabKvServer,
    C: LabGroupClerk,
{
    stored_shards_on::<V, K, S, C>(Simulated::new(seed))
}

pub(crate) fn stored_shards_on<V, K, S, C>(simulated: Arc<Simulated>) -> StoredShards
where
    V: LabVersionedServer,
    K: LabStoredController,
    S: LabKvServer,
    C: LabGroupClerk,
{
    let programs = Programs {
        simulated: Arc::clone(&simulated),
        start_root: versioned::start::<V>,
        start_member: |simulated, origin, _, maxraftstate| {
            kv::start::<S>(simulated, origin, maxraftstate)
        },
    };
    let clients = Clients {
        simulated,
        make_controller: |store, directory| Box::new(K::new(store, directory)),
        make_clerk: |store, directory| Box::new(C::new(store, directory)),
    };
    StoredShards::new(Box::new(programs), Box::new(clients))
}

struct Clients {
    simulated: Arc<Simulated>,
    make_controller: fn(End, Directory) -> Box<dyn LabStoredController>,
    make_clerk: fn(End, Directory) -> Box<dyn LabGroupClerk>,
}

impl StoredShardClients for Clients {
    fn controller(&self, from: usize) -> Box<dyn ShardController> {
        let directory = Directory::new(&self.simulated.network, from);
        let controller = (self.make_controller)(directory.end_to(STORE), directory.clone());
        Box::new(SimulatedController { controller, directory })
    }

    fn clerk(&self, from: usize) -> Box<dyn VersionedClerk> {
        let directory = Directory::new(&self.simulated.network, from);
        Box::new(SimulatedClerk((self.make_clerk)(directory.end_to(STORE), directory)))
    }

    /// The sum of two limits: the 2 s that the course allows for the shard migrations, and the 5 s
    /// that lab 2A allows for the election in the restarted group.
    fn resume_time_max(&self) -> Duration {
        Duration::from_secs(7)
    }
}

struct SimulatedController {
    controller: Box<dyn LabStoredController>,
    directory: Directory,
}

impl ShardController for SimulatedController {
    fn init(&mut self, first: Config) {
        self.controller.init(first);
    }

    fn query(&mut self) -> Config {
        self.controller.query()
    }

    fn change_to(&mut self, next: Config) -> ChangeResult {
        self.controller.change_to(next);
        ChangeResult::Unreported
    }

    fn recover(&mut self) {
        self.controller.recover();
    }

    fn switch(&self) -> Switch {
        let directory = self.directory.clone();
        Box::new(move |is_cut_off| directory.set_cut_off(is_cut_off))
    }
}

struct SimulatedClerk(Box<dyn LabGroupClerk>);

impl VersionedClerk for SimulatedClerk {
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        self.0.get(key)
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        self.0.put(key, value, version)
    }
}
