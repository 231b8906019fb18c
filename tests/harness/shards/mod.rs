//! Clusters of `oarlock-shards`: [`cluster`] runs the servers, [`line`] connects clients with them, [`client`] records
//! what clerks do, and [`versions`] checks a history of versioned puts.

mod client;
mod client_ends;
mod cluster;
mod versioned_history;

pub(crate) use client::{Client, Puts};
pub(crate) use client_ends::Line;
pub(crate) use cluster::{Form, ROOT, ShardCluster};
