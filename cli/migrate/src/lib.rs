//! `oarlock import` and `oarlock export`: copy keys from Redis or Valkey into a cluster, and back.
//!
//! | module | job |
//! |---|---|
//! | `import` | copies the keys of an RDB file or of a running server into a cluster |
//! | `export` | writes the keys of a backup to an RDB file |
//! | `backup` | makes and checks that backup |
//!
//! Only the program `oarlock` uses this crate, and any release may change its names.

#![doc(hidden)]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod backup;
pub mod export;
pub mod import;
