//! Oarlock's front end for Redis clients.
//!
//! It owns no replica and no log, so a gateway runs the same code as a node. It communicates with the cluster in these
//! ways:
//! - It sends *requests* to the store ([`resp`], and [`command`] for Rust programs). This is its only access to the
//!   replicated data.
//! - Its [`Listeners`] receive each group's change feed, which wakes blocked clients, and carries pub/sub
//!   messages and cache invalidations.
//! - Its *heartbeat* polls the other nodes. At a node, it uses the connections of the local replica
//!   of group 1, the first Raft group, to which every node belongs.
//! - It calls the front ends of other nodes directly about state that is not replicated: their clients and subscribers
//!   (`resp::exchange`), and the Sentinel master (`resp::naming`).
//!
//! Programs use this crate through `oarlock-kvserver`, which has a store for it, and re-exports its names. Names that
//! this documentation hides are for Oarlock's other crates.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod command;
mod error;
#[doc(hidden)]
pub mod heartbeat;
mod key_counts;
mod level_report;
#[doc(hidden)]
pub mod listeners;
#[doc(hidden)]
pub mod mistake;
#[doc(hidden)]
pub mod pauses;
pub mod resp;
mod status;

#[doc(hidden)]
pub use error::{BatchDone, BatchResult};
pub use error::{ClerkError, ExecuteError, REQUEST_BYTES_MAX};
pub use key_counts::KeyCounts;
pub use level_report::LevelReport;
#[doc(inline)]
pub use listeners::Listeners;
pub use status::{MemberRole, MemberStatus, NodeRole, NodeStatus};
