//! One standalone group of `oarlock-shards`, for the suites of versioned puts on Raft.
//!
//! - [`cluster`] runs the group's servers.
//! - [`client`] records the calls of a clerk.

mod client;
mod cluster;

pub(crate) use client::{Client, PutCounts};
pub(crate) use cluster::GroupCluster;
