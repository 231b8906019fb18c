//! Your server with versioned puts, and a lock on top of it. The tasks are in `tasks/2.md`.

mod clerk;
mod lock;
mod messages;
mod server;

pub use clerk::Clerk;
pub use lock::Lock;
pub use server::Server;
