//! Oarlock's front end for Redis clients, on any [`Store`](resp::Store).
//!
//! It has no replica and no log. It knows its cluster in three ways:
//! - It sends *requests* to the store ([`resp`], and [`command`] for Rust programs).
//! - Its [`Listeners`] get the groups' *journals*, which wake waiters, and feed subscribers and caches.
//! - It hears of the other nodes by one *heartbeat*.
//!
//! Programs use this crate through `oarlock-kvserver`, which has a store for it, and re-exports its names. Names that
//! this documentation hides are for Oarlock's other crates.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod command;
mod deprecated;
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

#[expect(deprecated, reason = "programs that were written for earlier releases name it")]
pub use deprecated::RequestLine;
#[doc(hidden)]
pub use error::{BatchDone, BatchResult};
pub use error::{ClerkError, ExecuteError, REQUEST_BYTES_MAX};
pub use key_counts::KeyCounts;
pub use level_report::LevelReport;
#[doc(inline)]
pub use listeners::Listeners;
pub use status::{MemberRole, MemberStatus, NodeRole, NodeStatus};
