//! Shards with a controller that may die or compete (labs 5A to 5C of 2025).
//!
//! The configuration is in the server of lab 2. A controller first stores the next configuration
//! there. Then it moves each shard in three steps: it freezes the shard at the old group, installs
//! it at the new one, and deletes it at the old one. Finally it makes the configuration current.
//!
//! Any controller may repeat those steps, at any time. So each step carries its configuration's
//! number, and a group ignores steps that are outdated. That is called *fencing*.

mod clerk;
mod controller;
mod messages;
mod server;
mod store;

pub use clerk::Clerk;
pub use controller::Controller;
pub use server::Server;
