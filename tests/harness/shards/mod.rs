//! Clusters of `oarlock-shards`: [`cluster`] runs the servers, [`line`] connects clients with them, [`client`] records
//! what clerks do, and [`versions`] checks a history of versioned puts.

mod client;
mod cluster;
mod line;
mod versions;

pub(crate) use client::{Client, Puts};
pub(crate) use cluster::{Form, ROOT, ShardCluster};
pub(crate) use line::Line;
