//! One server with versioned puts, and a lock on top of it (lab 2 of 2025).
//!
//! A put names the version that it replaces, so the retry of a successful put fails the version
//! check and does nothing. The server therefore needs no record of its clerks. The price is that a
//! clerk cannot always tell whether its put took effect.

mod clerk;
mod lock;
mod server;

pub use clerk::Clerk;
pub use lock::Lock;
pub use server::Server;
