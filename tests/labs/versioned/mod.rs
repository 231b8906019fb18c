//! The key-value labs of 2025, in which a put names the version that it expects: one server and a
//! lock (lab 2), and the same service on Raft (4B, and 4C with snapshots). The service is one
//! standalone group of `oarlock-shards`.

mod kvraft_4b;
mod kvraft_4c;
mod kvsrv_2;
pub(crate) mod scenario;
