//! The test harness for `oarlock-shards`.
//!
//! - [`cluster`] runs the controller and the groups.
//! - [`client_ends`] connects a client to them, and can cut it off.
//! - [`client`] records the calls of a clerk.
//! - [`tap`] holds back and repeats the calls of a controller.

mod client;
mod client_ends;
mod cluster;
mod tap;

pub(crate) use client::{Client, Pace, PutCounts};
pub(crate) use client_ends::ClientEnds;
pub(crate) use cluster::{ROOT, RootKind, ShardCluster};
pub(crate) use tap::Tap;
