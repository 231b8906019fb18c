//! What the scenes of shards share.

use std::sync::Arc;
use std::time::Duration;

use crate::harness::{Shards, StoredShards};
use crate::kv::LabKvServer;
use crate::shards::{LabControllerClerk, LabControllerServer, LabShardClerk, LabShardServer};
use crate::simulated::{Simulated, shards_on, stored_shards_on};
use crate::stored::{LabGroupClerk, LabStoredController};
use crate::versioned::LabVersionedServer;

/// Enough time for a group to restart and to hand its shards over.
pub(super) const HANDOVER: Duration = Duration::from_secs(3);
pub(super) const VALUE_BYTES: usize = 5;

/// The sharded service under test, on a platform that can stage scenes.
pub struct ShardTheatre<S> {
    pub(super) service: S,
    pub(super) simulated: Arc<Simulated>,
}

impl ShardTheatre<Shards> {
    /// The service of [`shards`](crate::simulated::shards).
    pub fn of<K, M, S, C>(seed: u64) -> Self
    where
        K: LabControllerServer,
        M: LabControllerClerk,
        S: LabShardServer,
        C: LabShardClerk,
    {
        let simulated = Simulated::new(seed);
        Self { service: shards_on::<K, M, S, C>(Arc::clone(&simulated)), simulated }
    }
}

impl ShardTheatre<StoredShards> {
    /// The service of [`stored_shards`](crate::simulated::stored_shards).
    pub fn of_stored<V, K, S, C>(seed: u64) -> Self
    where
        V: LabVersionedServer,
        K: LabStoredController,
        S: LabKvServer,
        C: LabGroupClerk,
    {
        let simulated = Simulated::new(seed);
        Self { service: stored_shards_on::<V, K, S, C>(Arc::clone(&simulated)), simulated }
    }
}
