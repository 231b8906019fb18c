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

// A test may pass either service to `catch_unwind`. A suite consumes it, so nothing sees it after a panic.
impl UnwindSafe for Shards {}
impl RefUnwindSafe for Shards {}
impl UnwindSafe for StoredShards {}
impl RefUnwindSafe for StoredShards {}

/// Starts the servers of the groups, and those of the *root*, which keep the configurations.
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

    /// Whether every migration is known to send requests to its groups. If so, a scene fails when
    /// it captures none.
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

/// Makes the clients of 4A and 4B. Each has the network number `from`, and contacts the servers
/// `controllers`.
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

    /// Waits until all shards have moved. The course's tests wait for a move by reading a key, which
    /// does not work if the old group serves a shard while it moves. Only such a service waits here.
    fn await_moves(&mut self) {}
}

/// Makes the clients of 5A to 5C. Each has the network number `from`, and server 0 is the store.
pub trait StoredShardClients: Send + Sync {
    /// A controller.
    fn controller(&self, from: usize) -> Box<dyn ShardController>;

    /// A clerk of the groups.
    fn clerk(&self, from: usize) -> Box<dyn VersionedClerk>;

    /// The configuration after `config` that has exactly `groups`, if the service divides the shards
    /// itself. Otherwise the test divides them.
    fn next_config(&self, _config: &Config, _groups: &Groups) -> Option<Config> {
        None
    }

    /// How soon a change must end once the group that it waits for is back.
    fn resume_time_max(&self) -> Duration;

    /// How soon a get must return if its group is up, and the network is reliable. By default the
    /// limit is that of every call.
    fn get_time_max(&self) -> Duration {
        Duration::MAX
    }

    /// Whether a test must connect all controllers again, so that no thread outlives the test.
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

    /// Moves the shards as `next` says, unless another change has its number.
    fn change_to(&mut self, next: Config) -> ChangeResult;

    /// Finishes the change that another controller has begun.
    fn recover(&mut self);

    /// Waits until a controller has stored the change to configuration `num`, if the service can
    /// tell that.
    fn await_change(&mut self, _num: u64) {}

    /// The switch with which a test cuts this controller off.
    fn switch(&self) -> Switch;
}

/// Cuts a client off from all servers if it is given `true`, and connects it again with `false`.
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
