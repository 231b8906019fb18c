//! The users of a store and their permissions, modelled on Redis's access control lists (ACLs).
//!
//! The users are part of the replicated [`Settings`](crate::Settings). Permissions are checked in three places:
//!
//! - A front end checks each command against its client's user before it sends the command.
//! - The state machine checks the commands that a script calls. The script's log entry names its user, so all replicas
//!   reach the same result. It also checks a request again if the front end used an outdated ACL (`callers`).
//! - A node checks the calls of administrative tools in `server/src/admin/gate.rs`.
//!
//! | module | job |
//! |---|---|
//! | `password` | the hash that is stored instead of a password |
//! | `rule` | one word of `ACL SETUSER` |
//! | `selector` | one set of permissions: commands, keys and channels |
//! | `user` | a user, all users, and their text form |
//! | `check` | whether a user may run a command |
//! | `operations` | the same for an operation |
//! | `callers` | the same for a request that a node has admitted with an outdated ACL |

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
