//! A group: a replicated state machine that serves some of the slots, and takes part in moves.
//!
//! `ownership` and `pages` implement the steps of a move. The groups of `crate::node` use them too.

mod formats;
pub(crate) mod machine;
pub(crate) mod messages;
pub(crate) mod ownership;
pub(crate) mod pages;
pub(crate) mod server;
pub(crate) mod versioned;
