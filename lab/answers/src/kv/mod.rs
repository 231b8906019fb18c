//! The key-value service on Raft (labs 3A and 3B; section 8 of the paper).
//!
//! A clerk numbers its requests, and repeats each one until a leader answers. The server puts every
//! request into the log, even a get, and answers when the request is applied. So a deposed leader
//! cannot answer from stale data. The store remembers each clerk's last write, and skips a
//! duplicate.

mod clerk;
mod request;
mod server;
mod store;

pub use clerk::Clerk;
pub use server::Server;
