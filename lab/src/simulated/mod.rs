//! The platform that runs a student's code. It provides this library's simulated network, and
//! persisters that keep bytes in memory. It crashes a server by unwinding the server's threads, and
//! it inspects each Raft peer to check the rules of the Raft paper.
//!
//! The functions here must be called within a [run](crate::run).

mod inspector;
mod kv;
mod platform;
mod raft;
mod rsm;
mod sharded;
mod shards;
mod stored;
mod versioned;

pub use crate::harness::{Shards, StoredShards};
pub use kv::stores;
pub(crate) use kv::stores_on;
pub(crate) use platform::Simulated;
pub use raft::rafts;
pub(crate) use raft::rafts_on;
pub use rsm::{Counter, rsms, versioned_group};
pub(crate) use rsm::{rsms_on, versioned_group_on};
pub use shards::shards;
pub(crate) use shards::shards_on;
pub use stored::stored_shards;
pub(crate) use stored::stored_shards_on;
pub use versioned::versioned;
