//! Runs a controller, the groups' servers and their clerks for the suites 4A and 4B.

use super::kv::start_replica;
use super::platform::Simulated;
use super::sharded::Programs;
use crate::net::{Directory, End};
use crate::shards::{
    LabControllerClerk, LabControllerServer, LabShardClerk, LabShardServer, Membership,
};

const CONTROLLERS: usize = 3;

/// The sharded service of 4A and 4B under test.
pub struct Shards {
    pub(crate) programs: Programs,
    pub(crate) make_admin: fn(Vec<End>) -> Box<dyn LabControllerClerk>,
    pub(crate) make_clerk: fn(Vec<End>, Directory) -> Box<dyn LabShardClerk>,
}

/// A controller of the type `K` with clerks of the type `A`, and groups of the type `S` with clerks
/// of the type `C`, for the run with this seed.
pub fn shards<K, A, S, C>(seed: u64) -> Shards
where
    K: LabControllerServer,
    A: LabControllerClerk,
    S: LabShardServer,
    C: LabShardClerk,
{
    let programs = Programs {
        simulated: Simulated::new(seed),
        root_servers: CONTROLLERS,
        start_root: |simulated, origin| {
            start_replica(simulated, origin, |servers, persister, handlers| {
                let server = K::start(servers, origin.me, persister);
                server.serve(handlers);
                server.raft().clone()
            })
        },
        start_member: |simulated, origin, group, maxraftstate| {
            let directory = Directory::new(&simulated.network, origin.server);
            let controllers = (0..CONTROLLERS).map(|server| directory.end_to(server)).collect();
            let membership = Membership { group, controllers, directory };
            let maxraftstate = maxraftstate.map(|bytes| bytes as usize);
            start_replica(simulated, origin, |servers, persister, handlers| {
                let server = S::start(servers, origin.me, persister, maxraftstate, membership);
                server.serve(handlers);
                server.raft().clone()
            })
        },
    };
    Shards {
        programs,
        make_admin: |servers| Box::new(A::new(servers)),
        make_clerk: |controllers, directory| Box::new(C::new(controllers, directory)),
    }
}
