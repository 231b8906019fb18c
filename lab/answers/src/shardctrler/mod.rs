//! The shard controller (lab 4A): a replicated list of configurations.
//!
//! Each request goes through the log, also a query. A clerk numbers its requests, so that a repeated
//! change makes no second configuration.

mod balance;
mod clerk;
mod history;
mod server;

pub use clerk::Clerk;
pub use server::Server;
