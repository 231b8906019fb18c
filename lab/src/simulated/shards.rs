//! Runs a controller, the groups' servers and their clerks for the suites 4A and 4B.

use std::ops::Range;
use std::sync::Arc;

use super::kv::start_replica;
use super::platform::Simulated;
use super::sharded::Programs;
use crate::harness::{CONTROLLERS, KvClerk, ShardAdmin, ShardClients, Shards};
use crate::net::{Directory, End};
use crate::shards::{
    Config, GroupId, Groups, LabControllerClerk, LabControllerServer, LabShardClerk,
    LabShardServer, Membership,
};

/// A controller of the type `K` with clerks of the type `A`, and groups of the type `S` with clerks
/// of the type `C`, for the run with this seed.
pub fn shards<K, A, S, C>(seed: u64) -> Shards
where
    K: LabControllerServer,
    A: LabControllerClerk,
    S: LabShardServer,
    C: LabShardClerk,
{
    shards_on::<K, A, S, C>(Simulated::new(seed))
}

pub(crate) fn shards_on<K, A, S, C>(simulated: Arc<Simulated>) -> Shards
where
    K: LabControllerServer,
    A: LabControllerClerk,
    S: LabShardServer,
    C: LabShardClerk,
{
    let programs = Programs {
        simulated: Arc::clone(&simulated),
        start_root: |simulated, origin| {
            start_replica(simulated, origin, |servers, persister, handlers| {
                let server = K::start(servers, origin.me, persister);
                server.serve(handlers);
                server.raft().clone()
            })
        },
        start_member: |simulated, origin, group, maxraftstate| {
            let (controllers, directory) = connect(simulated, origin.server, 0..CONTROLLERS);
            let membership = Membership { group, controllers, directory };
            let maxraftstate = maxraftstate.map(|bytes| bytes as usize);
            start_replica(simulated, origin, |servers, persister, handlers| {
                let server = S::start(servers, origin.me, persister, maxraftstate, membership);
                server.serve(handlers);
                server.raft().clone()
            })
        },
    };
    let clients = Clients {
        simulated,
        make_admin: |servers| Box::new(A::new(servers)),
        make_clerk: |controllers, directory| Box::new(C::new(controllers, directory)),
    };
    Shards::new(Box::new(programs), Box::new(clients))
}

/// The ends from the party `from` to `controllers`, and its directory.
fn connect(simulated: &Simulated, from: usize, controllers: Range<usize>) -> (Vec<End>, Directory) {
    let directory = Directory::new(&simulated.network, from);
    (controllers.map(|server| directory.end_to(server)).collect(), directory)
}

struct Clients {
    simulated: Arc<Simulated>,
    make_admin: fn(Vec<End>) -> Box<dyn LabControllerClerk>,
    make_clerk: fn(Vec<End>, Directory) -> Box<dyn LabShardClerk>,
}

impl ShardClients for Clients {
    fn admin(&self, from: usize, controllers: Range<usize>) -> Box<dyn ShardAdmin> {
        let (controllers, _) = connect(&self.simulated, from, controllers);
        Box::new(SimulatedAdmin((self.make_admin)(controllers)))
    }

    fn clerk(&self, from: usize, controllers: Range<usize>) -> Box<dyn KvClerk> {
        let (controllers, directory) = connect(&self.simulated, from, controllers);
        Box::new(SimulatedClerk((self.make_clerk)(controllers, directory)))
    }
}

struct SimulatedAdmin(Box<dyn LabControllerClerk>);

impl ShardAdmin for SimulatedAdmin {
    fn join(&mut self, groups: Groups) {
        self.0.join(groups);
    }

    fn leave(&mut self, groups: &[GroupId]) {
        self.0.leave(groups);
    }

    fn move_shard(&mut self, shard: usize, to: GroupId) {
        self.0.move_shard(shard, to);
    }

    fn query(&mut self, num: Option<u64>) -> Config {
        self.0.query(num)
    }
}

struct SimulatedClerk(Box<dyn LabShardClerk>);

impl KvClerk for SimulatedClerk {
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
