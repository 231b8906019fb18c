//! The suites of shards, and their fixtures. They know the service only through its clerks.

mod blocked;
pub mod lab_2022;
pub mod lab_2025;
pub mod shardctrler_4a;
pub mod shardkv_4b;
pub mod shardkv_5a;
pub mod shardkv_5b;
pub mod shardkv_5c;
mod stuck;
