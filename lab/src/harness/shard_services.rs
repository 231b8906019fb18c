//! The sharded services that the suites 4A to 5C test, on any platform: their servers and their
//! clients.
//!
//! Servers and clients are named by their numbers in the network. A configuration gives server 7
//! the name `S7`.

use std::ops::Range;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use super::kv_cluster::KvClerk;
use super::platform::{Origin, Platform};
use super::servers::Peer;
use super::versioned_cluster::VersionedClerk;
use crate::shards::{Config, GroupId, Groups};

/// The sharded service of 4A and 4B under test.
pub struct Shards {
    pub(crate) servers: Box<dyn ShardServers>,
    pub(crate) clients: Box<dyn ShardClients>,
}

impl Shards {
    /// A service on another platform than the simulated one.
    #[doc(hidden)]
    pub fn new(servers: Box<dyn ShardServers>, clients: Box<dyn ShardClients>) -> Self {
        Self { servers, clients }
    }
}

/// The sharded service of 5A to 5C under test.
pub struct StoredShards {
    pub(crate) servers: Box<dyn ShardServers>,
    pub(crate) clients: Box<dyn StoredShardClients>,
}

impl StoredShards {
    /// A service on another platform than the simulated one.
    #[doc(hidden)]
    pub fn new(servers: Box<dyn ShardServers>, clients: Box<dyn StoredShardClients>) -> Self {
        Self { servers, clients }
    }
}

// Lets a test pass `Shards` or `StoredShards` to `catch_unwind`. That is safe because a suite
// consumes the value, so no code sees it after a panic.
impl UnwindSafe for Shards {}
impl RefUnwindSafe for Shards {}
impl UnwindSafe for StoredShards {}
impl RefUnwindSafe for StoredShards {}

/// Starts the servers of a sharded service: those of the replica groups, and those of the *root*,
/// which stores the shard configurations.
pub trait ShardServers: Send + Sync {
    /// The network and the storage.
    fn platform(&self) -> Arc<dyn Platform>;

    /// Starts a server of the root, and puts it on the network.
    fn start_root(&self, origin: &Origin<'_>, maxraftstate: Option<u64>) -> Arc<dyn Peer>;

    /// Starts a server of `group`, and puts it on the network.
    fn start_member(
        &self,
        origin: &Origin<'_>,
        group: GroupId,
        maxraftstate: Option<u64>,
    ) -> Arc<dyn Peer>;

    /// Runs `meanwhile`, and returns the requests that were sent in that time, oldest first. The
    /// messages of Raft may be left out.
    fn overhear(&self, meanwhile: Box<dyn FnOnce() + '_>) -> Vec<Overheard>;

    /// Whether this service is known to send requests to the groups in every shard migration. If it
    /// is, a test that wants to replay those requests fails when it has captured none.
    fn sends_steps_to_groups(&self) -> bool {
        false
    }
}

/// A request that a scene can deliver again.
#[derive(Clone)]
pub struct Overheard {
    /// The server or client that sent it.
    pub from: usize,
    /// The server that it is for.
    pub to: usize,
    /// Delivers a duplicate to the given server.
    pub deliver: Arc<dyn Fn(usize) + Send + Sync>,
}

/// Creates the clients for labs 4A and 4B. In each method, `from` is the new client's number in the
/// network, and `controllers` are the numbers of the shard controller's servers.
pub trait ShardClients: Send + Sync {
    /// A clerk of the controller.
    fn admin(&self, from: usize, controllers: Range<usize>) -> Box<dyn ShardAdmin>;

    /// A clerk of the groups.
    fn clerk(&self, from: usize, controllers: Range<usize>) -> Box<dyn KvClerk>;
}

/// A clerk of the controller, as [`LabControllerClerk`](crate::LabControllerClerk) describes it.
pub trait ShardAdmin: Send {
    /// Adds `groups`.
    fn join(&mut self, groups: Groups);

    /// Removes `groups`.
    fn leave(&mut self, groups: &[GroupId]);

    /// Gives `shard` to the group `to`.
    fn move_shard(&mut self, shard: usize, to: GroupId);

    /// The configuration `num`, or the newest.
    fn query(&mut self, num: Option<u64>) -> Config;

    /// Waits until all shard migrations have finished. By default it does nothing.
    ///
    /// The course's tests wait for a migration by reading a key, and rely on the read to block.
    /// That does not work for a service whose old group keeps serving a shard during its migration.
    /// Only such a service needs to implement this method.
    fn await_moves(&mut self) {}
}

/// Creates the clients for labs 5A to 5C. In each method, `from` is the new client's number in the
/// network. Server 0 is the key-value server that stores the configurations.
pub trait StoredShardClients: Send + Sync {
    /// A controller.
    fn controller(&self, from: usize) -> Box<dyn ShardController>;

    /// A clerk of the groups.
    fn clerk(&self, from: usize) -> Box<dyn VersionedClerk>;

    /// Returns the configuration that follows `config` and has exactly `groups`, if the service
    /// assigns shards to groups itself. `None` means that the test must assign them.
    fn next_config(&self, _config: &Config, _groups: &Groups) -> Option<Config> {
        None
    }

    /// The time limit for a configuration change that was blocked by a crashed group. It counts
    /// from the restart of that group.
    fn resume_time_max(&self) -> Duration;

    /// The time limit for a get while the key's group is up and the network is reliable. The
    /// default is the general time limit for calls.
    fn get_time_max(&self) -> Duration {
        Duration::MAX
    }

    /// Whether the platform requires all threads to end with the test. If so, the test must
    /// reconnect every controller that it has cut off, so that the controller's call can return.
    fn ends_all_threads(&self) -> bool {
        false
    }
}

/// A controller, as [`LabStoredController`](crate::LabStoredController) describes it.
pub trait ShardController: Send {
    /// Stores configuration 1.
    fn init(&mut self, first: Config);

    /// The current configuration.
    fn query(&mut self) -> Config;

    /// Migrates the shards to the configuration `next`, unless another configuration change has
    /// already taken the number of `next`.
    fn change_to(&mut self, next: Config) -> ChangeResult;

    /// Finishes the change that another controller has begun.
    fn recover(&mut self);

    /// Waits until some controller has recorded in the store that the change to configuration `num`
    /// has begun. Does nothing if the service has no way to observe that.
    fn await_change(&mut self, _num: u64) {}

    /// The switch with which a test cuts this controller off.
    fn switch(&self) -> Switch;
}

/// A function that disconnects one client from all servers when called with `true`, and reconnects
/// the client when called with `false`.
pub type Switch = Box<dyn Fn(bool) + Send + Sync>;

/// The result that a controller reports for its configuration change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeResult {
    /// The change was made.
    Made,
    /// Another change with the same number was made.
    Superseded,
    /// The controller could not find out which change was made.
    Unknown,
    /// The controller reports no results, as in the course.
    Unreported,
}
