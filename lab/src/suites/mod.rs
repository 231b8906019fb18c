//! The course's tests (MIT 6.824, spring 2022, and those that later years added). The first line of
//! each test's comment names the Go test that it was ported from. The parameters are the same as in
//! that Go test.

mod common;
pub mod kv_3a;
pub mod kv_3b;
pub mod kv_scenario;
pub mod kvraft_4b;
pub mod kvraft_4c;
mod kvraft_scenario;
pub mod kvsrv_2;
pub mod mapreduce_1;
pub mod raft_2a;
pub mod raft_2b;
pub mod raft_2c;
pub mod raft_2d;
pub mod rsm_4a;
mod shards;

pub use common::{ELECTION_TIMEOUT, StopOnDrop};
#[doc(hidden)]
pub use shards::{lab_2022, lab_2025};
pub use shards::{shardctrler_4a, shardkv_4b, shardkv_5a, shardkv_5b, shardkv_5c};
