//! The sharded key-value service (lab 4B, with both challenges).
//!
//! A group applies the configurations one by one, through its log. So all its servers stop serving
//! a shard between the same two requests. Each shard that changes its owner then moves on its own:
//!
//! 1. The old group's leader sends the shard to the new group, again and again.
//! 2. The new group puts the shard into its log, and serves it from there on.
//! 3. The old group learns of that, and deletes its copy through its own log.
//!
//! A group applies the next configuration only when none of its shards is being moved.

mod clerk;
mod messages;
mod server;
mod store;

pub use clerk::Clerk;
pub use server::Server;
