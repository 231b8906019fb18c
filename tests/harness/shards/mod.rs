//! The test harness for `oarlock-shards`.
//!
//! - [`cluster`] runs the controller and the groups.
//! - [`client_ends`] connects a client to them, and can cut it off.
//! - [`client`] records the calls of a clerk.
//! - [`versioned_history`] checks that the recorded versioned calls are linearizable.

mod client;
mod client_ends;
mod cluster;
mod versioned_history;

pub(crate) use client::{Client, PutCounts};
pub(crate) use client_ends::ClientEnds;
pub(crate) use cluster::{ROOT, RootKind, ShardCluster};
