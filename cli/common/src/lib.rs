//! Code that the subcommands of `oarlock` share. This crate is not a public API: all its items are hidden, and any
//! release may change them.
//!
//! | module | job |
//! |---|---|
//! | `output`, `table`, `progress` | printing |
//! | `exit`, `signals`, `open_files` | the process |
//! | `access`, `secret`, `servers` | who a tool is, and how it connects |
//! | `resp` | a client for the protocol of Redis |
//! | `address`, `duration`, `size` | the values of flags |

#![doc(hidden)]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[cfg(target_os = "linux")]
pub mod access;
#[cfg(target_os = "linux")]
pub mod address;
#[cfg(target_os = "linux")]
pub mod duration;
pub mod exit;
pub mod open_files;
pub mod output;
pub mod progress;
#[cfg(target_os = "linux")]
pub mod resp;
#[cfg(target_os = "linux")]
pub mod secret;
#[cfg(target_os = "linux")]
pub mod servers;
pub mod signals;
pub mod size;
pub mod table;
