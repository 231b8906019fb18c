//! Your versioned puts on your replicated state machine. The tasks are in `tasks/6B.md`.

mod clerk;
mod messages;
mod server;

pub use clerk::Clerk;
pub use server::Server;
