//! Versioned puts on the replicated state machine (6B and 6C, which are 4B and 4C of 2025).
//!
//! A put that has taken effect has raised the key's version, so a retry of that put is refused. The
//! servers therefore need no deduplication table.

mod clerk;
mod messages;
mod server;

pub use clerk::Clerk;
pub use server::Server;
