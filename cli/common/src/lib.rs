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

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod access;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod address;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod duration;
#[doc(hidden)]
pub mod exit;
#[doc(hidden)]
pub mod open_files;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod progress;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod resp;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod secret;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod servers;
#[doc(hidden)]
pub mod signals;
#[doc(hidden)]
pub mod size;
#[doc(hidden)]
pub mod table;
