//! The users of a store and their rights, in the terms of Redis's access control lists.
//!
//! The users are part of the replicated [`Settings`](crate::Settings). A front end checks each command
//! before it sends it. The state machine checks the commands that a script calls, and all commands that a
//! front end has checked against older users.
//!
//! | module | job |
//! |---|---|
//! | `password` | the hash that is kept in place of a password |
//! | `rule` | one word of `ACL SETUSER` |
//! | `selector` | one set of rights: commands, keys and channels |
//! | `user` | a user, all users, and their text |
//! | `check` | whether a user may run a command |
//! | `operations` | the same for an operation |
//! | `callers` | the same for a request that a node has admitted by older users |

mod callers;
mod check;
mod operations;
pub(crate) mod password;
pub(crate) mod rule;
mod selector;
pub(crate) mod user;

pub use check::{Denial, Denied};
pub use password::PasswordHash;
pub use selector::Selector;
pub use user::{DEFAULT_USER, RESCUE_USER, User, Users};

#[cfg(test)]
mod tests;
