//! Answers to the labs, written against `oarlock-lab` as a student would write them. **If you take
//! the course, write your own first.**
//!
//! The crate's tests run the suites on these answers. They also plant known mistakes in a copy
//! (the patches are in `build`), and check that a test finds each one.

pub mod kv;
pub mod mr;
pub mod raft;
pub mod rsm;
pub mod rsmkv;
pub mod shardctrler;
pub mod shardgrp;
pub mod shardkv;
pub mod versioned;
