//! A group: a replicated state machine that serves some of the slots, and takes part in moves.
//!
//! `state` is that machine, and `ownership` and `pages` are its steps of a move. `machine` and `server`
//! give it the form of the labs; `crate::node` gives it that of the program.

mod formats;
pub(crate) mod machine;
pub(crate) mod messages;
pub(crate) mod ownership;
pub(crate) mod pages;
pub(crate) mod server;
pub(crate) mod state;
pub(crate) mod versioned;
