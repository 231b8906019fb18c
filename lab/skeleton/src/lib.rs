//! Your solutions to the labs. README.md says where to begin.
//!
//! Add files and modules as you like, but keep the types that `tests/labs.rs` names.

// The skeleton has fields and arguments that nothing uses yet. Remove this line once they are used.
#![allow(dead_code, unused_variables)]

pub mod kv;
// Lab 1 runs in real time, so it may use what `clippy.toml` forbids.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
pub mod mr;
pub mod raft;
pub mod rsm;
pub mod shardctrler;
pub mod shardgrp;
pub mod shardkv;
pub mod versioned;
