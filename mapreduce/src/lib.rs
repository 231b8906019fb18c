//! MapReduce, in three parts:
//!
//! - [`engine`] does the work of one task: it reads input, counts, sorts and merges.
//! - [`job`] spreads the tasks of a job over workers, on this machine and on others.
//! - [`timeline`] draws which worker ran which task, and when.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod engine;
pub mod job;
pub mod timeline;
