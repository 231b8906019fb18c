//! A group: a replicated state machine that serves some of the slots, and takes part in slot migrations (*moves*).
//!
//! `state` contains that state machine, and `ownership` and `pages` implement the steps of a move. `machine` and
//! `server` wrap it in the labs' interface, and `crate::node` wraps it for the `oarlock` program.

mod formats;
pub(crate) mod machine;
pub(crate) mod messages;
pub(crate) mod ownership;
pub(crate) mod pages;
pub(crate) mod server;
pub(crate) mod state;
pub(crate) mod versioned;
