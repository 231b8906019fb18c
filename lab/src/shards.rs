//! What the suites 4A and 4B need: a replicated controller, which divides the shards among groups
//! of servers, and those groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::net::{Directory, End, Handlers};
use crate::persister::Persister;
use crate::raft::LabRaft;

/// The number of shards.
pub const SHARDS: usize = 10;

/// Names a group of servers. No group has the id 0.
pub type GroupId = u64;

/// Groups, each with the names of its servers. A [`Directory`] turns a name into an end.
pub type Groups = BTreeMap<GroupId, Vec<String>>;

/// The shard that `key` belongs to. The key's first byte decides.
pub fn shard_of(key: &str) -> usize {
    usize::from(key.bytes().next().unwrap_or(0)) % SHARDS
}

/// Tells which group serves which shard. The default is configuration 0, which has no groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Counts the configurations.
    pub num: u64,
    /// The group that owns each shard; 0 while there are no groups.
    pub owners: [GroupId; SHARDS],
    /// The groups that have joined and not left, also those without a shard.
    pub groups: Groups,
}

impl Config {
    /// The configuration as a text, which lab 5 keeps as a value in its store.
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("numbers and texts can be written as JSON")
    }

    /// The configuration that [`to_text`](Self::to_text) made `text` of.
    ///
    /// # Panics
    /// If `text` is any other text.
    #[track_caller]
    pub fn from_text(text: &str) -> Self {
        match serde_json::from_str(text) {
            Ok(config) => config,
            Err(error) => panic!("{text:?} was not produced by `Config::to_text`: {error}"),
        }
    }
}

/// A server of the controller. The value is a handle: its clones share one server.
pub trait LabControllerServer: Clone + Send + Sync + 'static {
    /// The Raft that the server runs on.
    type Raft: LabRaft;

    /// Starts server `me` and its Raft from the state in `persister`, and returns at once.
    fn start(servers: Vec<End>, me: usize, persister: Persister) -> Self;

    /// Adds a handler for each kind of call that clerks make. The harness adds Raft's handlers.
    fn serve(&self, handlers: &mut Handlers);

    /// The server's Raft peer.
    fn raft(&self) -> &Self::Raft;
}

/// A client of the controller. It makes one call at a time, and each call retries until it has taken
/// effect. Each change makes exactly one new configuration.
pub trait LabControllerClerk: Send + 'static {
    /// A clerk with an end to each server of the controller.
    fn new(servers: Vec<End>) -> Self
    where
        Self: Sized;

    /// Adds `groups`, and divides the shards evenly with the fewest moves.
    fn join(&mut self, groups: Groups);

    /// Removes `groups`, and divides the shards evenly with the fewest moves.
    fn leave(&mut self, groups: &[GroupId]);

    /// Gives `shard` to the group `to`, and moves no other shard.
    fn move_shard(&mut self, shard: usize, to: GroupId);

    /// The configuration `num`. Returns the newest one for `None`, and for a number beyond it.
    fn query(&mut self, num: Option<u64>) -> Config;
}

/// The information that a group's server is given at its start about the rest of the sharded
/// service.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The server's own group.
    pub group: GroupId,
    /// The ends to the controller's servers, for a [`LabControllerClerk`].
    pub controllers: Vec<End>,
    /// Leads to the servers of other groups.
    pub directory: Directory,
}

/// A server of one group. The value is a handle: its clones share one server.
pub trait LabShardServer: Clone + Send + Sync + 'static {
    /// The Raft that the server runs on.
    type Raft: LabRaft;

    /// Starts server `me` of its group, as [`LabKvServer::start`](crate::LabKvServer::start) does.
    fn start(
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
        membership: Membership,
    ) -> Self;

    /// Adds a handler for each kind of call that clerks and other groups make. The harness adds
    /// Raft's handlers.
    fn serve(&self, handlers: &mut Handlers);

    /// The server's Raft peer.
    fn raft(&self) -> &Self::Raft;
}

/// A client of the sharded service. It makes one call at a time, and each call retries until it has
/// taken effect, exactly once.
pub trait LabShardClerk: Send + 'static {
    /// A clerk with an end to each server of the controller.
    fn new(controllers: Vec<End>, directory: Directory) -> Self
    where
        Self: Sized;

    /// The value of `key`; the empty string if the key does not exist.
    fn get(&mut self, key: &str) -> String;

    /// Sets the value of `key`.
    fn put(&mut self, key: &str, value: &str);

    /// Appends to the value of `key`. A key that does not exist counts as empty.
    fn append(&mut self, key: &str, value: &str);
}
