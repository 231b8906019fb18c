//! Your sharded key-value service, on your Raft and controller. The tasks are in `tasks/4B.md`.

mod clerk;
mod messages;
mod server;

pub use clerk::Clerk;
pub use server::Server;
