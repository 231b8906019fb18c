//! Your key-value service, on your Raft. The tasks are in `tasks/3A.md` and `tasks/3B.md`.

mod clerk;
mod messages;
mod server;

pub use clerk::Clerk;
pub use server::Server;
