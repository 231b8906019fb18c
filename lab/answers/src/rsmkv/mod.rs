//! Versioned puts on the replicated state machine (6B and 6C, which are 4B and 4C of 2025).
//!
//! A repeated put finds another version and does nothing, so the servers keep no record of clerks.

mod clerk;
mod messages;
mod server;

pub use clerk::Clerk;
pub use server::Server;
