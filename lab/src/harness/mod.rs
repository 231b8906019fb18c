//! Clusters with crashes, restarts and partitions, and the checks that the suites make on them. The
//! methods have the same names as in the labs.
//!
//! [`Servers`] starts, crashes and connects the servers of a [`Platform`]. [`RaftCluster`] adds the
//! readers of the apply channels, and [`KvCluster`] adds clerks and the history of their calls.
//! [`VersionedCluster`] does the same for one server with versioned puts, and `ShardCluster` runs
//! several groups with their controller. Lab 4 of 2025 has `RsmCluster` and `GroupCluster`.

mod applied;
mod command;
mod group_client;
mod group_cluster;
mod kv_cluster;
pub mod linearizable;
mod platform;
mod raft_checks;
mod raft_cluster;
mod random;
mod report;
mod rsm_cluster;
mod servers;
mod shard_cluster;
mod shard_services;
mod versioned_cluster;
mod versioned_history;

pub use applied::Applier;
pub use command::Command;
pub(crate) use group_client::{Client, PutCounts};
pub(crate) use group_cluster::GroupCluster;
#[doc(hidden)]
pub use group_cluster::VersionedGroup;
pub use kv_cluster::{KvClerk, KvClient, KvCluster, KvPeer, KvSetup, Stores};
pub use platform::{Describe, EndId, Origin, Platform};
pub use raft_checks::{Retry, wait_pauses};
pub use raft_cluster::{RaftCluster, RaftPeer, Rafts, Setup, Start};
pub use random::Random;
pub use report::{Counters, Report};
pub(crate) use rsm_cluster::RsmCluster;
#[doc(hidden)]
pub use rsm_cluster::{Op, RsmPeer, Rsms};
pub use servers::{Peer, Servers};
#[doc(hidden)]
pub use shard_cluster::ShardCluster;
pub(crate) use shard_cluster::{CONTROLLERS, NOT_RETURNED};
#[doc(hidden)]
pub use shard_services::{
    ChangeResult, Overheard, ShardAdmin, ShardClients, ShardController, ShardServers,
    StoredShardClients, Switch,
};
pub use shard_services::{Shards, StoredShards};
pub use versioned_cluster::{
    Contender, Versioned, VersionedClerk, VersionedClient, VersionedCluster,
};
pub use versioned_history::{CallKind, VersionedCall, VersionedHistory};
