//! Runs a store, the groups' servers, their clerks and their controllers for the suites 5A to 5C.

use super::platform::Simulated;
use super::sharded::Programs;
use super::{kv, versioned};
use crate::kv::LabKvServer;
use crate::net::{Directory, End};
use crate::stored::{LabGroupClerk, LabStoredController};
use crate::versioned::LabVersionedServer;

/// The sharded service of 5A to 5C under test.
pub struct StoredShards {
    pub(crate) programs: Programs,
    pub(crate) make_controller: fn(End, Directory) -> Box<dyn LabStoredController>,
    pub(crate) make_clerk: fn(End, Directory) -> Box<dyn LabGroupClerk>,
}

/// A store of the type `V`, controllers of the type `K`, and groups of the type `S` with clerks of
/// the type `C`, for the run with this seed.
pub fn stored_shards<V, K, S, C>(seed: u64) -> StoredShards
where
    V: LabVersionedServer,
    K: LabStoredController,
    S: LabKvServer,
    C: LabGroupClerk,
{
    let programs = Programs {
        simulated: Simulated::new(seed),
        root_servers: 1,
        start_root: versioned::start::<V>,
        start_member: |simulated, origin, _, maxraftstate| {
            kv::start::<S>(simulated, origin, maxraftstate)
        },
    };
    StoredShards {
        programs,
        make_controller: |store, directory| Box::new(K::new(store, directory)),
        make_clerk: |store, directory| Box::new(C::new(store, directory)),
    }
}
