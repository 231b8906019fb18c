//! A group: the replicated state machine that serves some slots, and takes part in moves.

pub(crate) mod machine;
pub(crate) mod messages;
pub(crate) mod ownership;
pub(crate) mod pages;
pub(crate) mod server;
pub(crate) mod versioned;
