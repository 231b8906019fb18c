//! Your shards of 2025: groups on your Raft, and a controller on your server of lab 2. The tasks are
//! in `tasks/5A.md` to `tasks/5C.md`.

mod clerk;
mod controller;
mod messages;
mod server;

pub use clerk::Clerk;
pub use controller::Controller;
pub use server::Server;
