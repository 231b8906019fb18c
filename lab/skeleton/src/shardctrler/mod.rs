//! Your shard controller, on your Raft. The tasks are in `tasks/4A.md`.

mod clerk;
mod messages;
mod server;

pub use clerk::Clerk;
pub use server::Server;
