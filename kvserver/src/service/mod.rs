//! How requests travel and are executed: at this node, at the leader, and again if something goes wrong.

pub(crate) mod clerk;
pub(crate) mod client;
pub(crate) mod clock;
pub(crate) mod handler;
pub(crate) mod lock;
pub(crate) mod messages;
pub(crate) mod node;
mod pending;
pub(crate) mod timekeeper;
