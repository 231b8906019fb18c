//! The Redis store in several groups, as the program runs it. Every node hosts a member of every group.
//!
//! Each group is a `KvServer` with a `gate` in its state machine, which runs this crate's rules of ownership. Group 1 is
//! the node's own directory, and holds the controller too; while it is the only group, requests pass it by untouched.
//! `router` sends each operation to its group, `clerks` does so for clients with sessions of their own, `supervisor` opens and
//! closes groups and runs the migrator, and `links` lets all groups share the node's connections. `merge` makes one group of
//! all, for a new cluster.

mod clerk_service;
mod links;
mod local_groups;
mod merge;
mod messages;
mod replies;
mod router;
mod server;
mod shard_state;
mod supervisor;
#[cfg(test)]
mod tests;
mod view;

pub use merge::{Merged, Replayed};
pub use messages::{FIRST, GROUPS_CALL, GroupChange, GroupReport, GroupsCall, GroupsReply, Report};
pub use server::ShardedNode;
pub use supervisor::{group_dir, group_dirs};

/// Another name for [`Merged`].
#[doc(hidden)]
pub type United = Merged;
